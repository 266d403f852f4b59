"""The library that carries packets (services/sleeve/packets). Its loops run without the GIL."""

from __future__ import annotations

import ctypes
import mmap
import os
import socket
import struct
import threading
import time
from collections.abc import Iterable, Iterator
from ctypes import c_char_p, c_double, c_int, c_int64, c_size_t, c_uint32, c_void_p
from dataclasses import dataclass
from enum import IntEnum
from functools import cache

from weave_model.footprint import FOOTPRINT
from weave_sleeve.core.effects import Session
from weave_sleeve.core.noise import KEY_BYTES, Keys
from weave_sleeve.core.peer import Traffic

# A socket address, of either family.
ADDRESS_BYTES = 28
_RANGE = struct.Struct("16s16sI")
_TRAFFIC = struct.Struct("8Q")
_LEFT = struct.Struct("6Iq")
_EVENT = struct.Struct(f"II{ADDRESS_BYTES}s")
_NS = 1e9
_TIMESTAMP_BYTES = 12
MOST_PEERS = 2048
_PLACES = 8192
_MOST_HOSTS = 4
_LIBC = ctypes.CDLL(None)

_D, _N = c_void_p, c_uint32
_ARGUMENTS = {
    "device_set": (_D, _N, c_char_p, _N),
    "device_expect": (_D, c_char_p),
    "device_private_key": (_D, c_char_p),
    "device_set_private_key": (_D, c_char_p),
    "device_addresses": (_D, c_char_p, _N),
    "device_lacks_headers": (_D, c_char_p, _N),
    "device_set_ranges": (_D, c_char_p, _N),
    "device_peers_end": (_D,),
    "device_key": (_D, _N, c_char_p),
    "device_set_peer": (_D, _N, c_char_p),
    "device_greeted": (_D, _N, c_char_p),
    "device_greet": (_D, _N, c_char_p),
    "device_locate": (_D, _N, c_char_p, _N),
    "device_open": (_D, _N, _N, _N, c_int64, c_int, c_char_p, c_char_p),
    "device_use": (_D, _N, _N),
    "device_discard": (_D, _N),
    "device_close": (_D, _N),
    "device_sessions": (_D, c_void_p),
    "device_traffic": (_D, c_char_p, _N),
    "device_keep_alive": (_D, _N),
    "device_reply": (_D, c_char_p, c_char_p, _N),
    "device_send_message": (_D, _N, c_char_p, _N),
    "device_send_waiting": (_D, _N),
    "device_has_waiting": (_D, c_char_p, _N),
    "device_carry_packets": (_D,),
}


class Kind(IntEnum):
    """What a loop reports."""

    HANDSHAKE = 1
    WAITING = 2
    FIRST = 3


@dataclass(frozen=True, slots=True)
class Event:
    """A report of a loop. `address` is the sender of a message, `value` a place or an index."""

    kind: Kind
    value: int
    address: bytes
    content: bytes

    @classmethod
    def parse(cls, datagram: bytes) -> Event:
        """Reads what comes from the socket `events`."""
        kind, value, address = _EVENT.unpack_from(datagram)
        return cls(Kind(kind), value, address, datagram[_EVENT.size :])


@dataclass(frozen=True, slots=True)
class Left:
    """A session that an earlier process has left in the table."""

    place: int
    session: Session
    is_current: bool


@cache
def _load(path: str) -> ctypes.CDLL:
    """Once for all devices, because only the garbage collector frees what ctypes makes for it."""
    library = ctypes.CDLL(path)
    ctypes.c_uint16.in_dll(library, "envelope_port").value = FOOTPRINT.vxlan_port
    for name, arguments in _ARGUMENTS.items():
        function = getattr(library, name)
        function.argtypes, function.restype = arguments, None
    library.device_sessions.restype = c_uint32
    library.device_send_waiting.restype = c_uint32
    library.device_peers_end.restype = c_uint32
    library.device_epoch.argtypes = (_D,)
    library.device_epoch.restype = c_double
    library.device_new.restype = c_void_p
    library.device_new.argtypes = (c_void_p, c_int, c_int, c_int, c_double)
    library.device_memory.restype = c_size_t
    return library


class PacketLoops:
    """One device. A peer is named by its place in the table."""

    def __init__(self, library: str, table: int, tun: int, udp: int, events: int) -> None:
        """The numbers are file descriptors. `table`: memory that outlives this process. `events`:
        where the loops report to."""
        self._library = _load(library)
        size = self._library.device_memory()
        if os.fstat(table).st_size < size:
            os.ftruncate(table, size)
        self._memory = mmap.mmap(table, size)
        address = ctypes.addressof(ctypes.c_char.from_buffer(self._memory))
        epoch = time.time() - time.monotonic()
        self._device = self._library.device_new(address, tun, udp, events, epoch)

    @property
    def epoch(self) -> float:
        """The Unix time at which the monotonic clock was zero, as the first process saw it."""
        return float(self._library.device_epoch(self._device))

    @property
    def private_key(self) -> bytes:
        """That of the device, also if an earlier process got it. Zeros: there is none yet."""
        key = ctypes.create_string_buffer(KEY_BYTES)
        self._library.device_private_key(self._device, key)
        return key.raw

    @private_key.setter
    def private_key(self, key: bytes) -> None:
        self._library.device_set_private_key(self._device, key)

    def set(self, mtu: int, hosts: Iterable[str]) -> None:
        """The MTU of the TUN device, and the addresses of its tunnels: up to two of each family."""
        packed = [
            socket.inet_pton(socket.AF_INET6, host if ":" in host else f"::ffff:{host}")
            for host in hosts
        ][:_MOST_HOSTS]
        self._library.device_set(self._device, mtu, b"".join(packed), len(packed))

    def expect(self, codes: bytes) -> None:
        """The key of the codes in handshakes with this node. Messages with others are dropped."""
        self._library.device_expect(self._device, codes)

    def start(self) -> threading.Thread:
        """Starts to carry packets. The thread ends when the TUN device is gone."""
        carry = self._library.device_carry_packets
        thread = threading.Thread(target=carry, args=(self._device,), daemon=True)
        thread.start()
        return thread

    def release(self) -> None:
        """Gives up the memory with the keys. The loops must have ended, and no call may follow."""
        _LIBC.free(c_void_p(self._device))
        self._memory.close()

    def keys(self) -> Iterator[bytes]:
        """The keys of all places that were ever used. A free place has zeros."""
        key = ctypes.create_string_buffer(KEY_BYTES)
        for place in range(self._library.device_peers_end(self._device)):
            self._library.device_key(self._device, place, key)
            yield key.raw

    def sessions(self) -> list[Left]:
        """What an earlier process has left. The current sessions come first."""
        # Only the pages that the library writes to take memory.
        with mmap.mmap(-1, _LEFT.size * _PLACES) as buffer:
            start = ctypes.addressof(ctypes.c_char.from_buffer(buffer))
            rows = buffer.read(_LEFT.size * self._library.device_sessions(self._device, start))
        found = [
            Left(place, Session(index, remote, born / _NS, bool(initiator)), bool(current))
            for index, remote, place, initiator, current, _, born in _LEFT.iter_unpack(rows)
        ]
        return sorted(found, key=lambda left: not left.is_current)

    def set_ranges(self, ranges: Iterable[tuple[int, int, int]]) -> None:
        """First and last address, and place of the owner, in the order of addresses."""
        packed = [
            _RANGE.pack(first.to_bytes(16, "big"), last.to_bytes(16, "big"), place)
            for first, last, place in ranges
        ]
        self._library.device_set_ranges(self._device, b"".join(packed), len(packed))

    def set_peer(self, place: int, key: bytes) -> None:
        """Gives a place to a new peer. Zeros make it free."""
        self._library.device_set_peer(self._device, place, key)

    def greeted(self, place: int) -> bytes:
        """The timestamp of the last handshake that the peer began. Zeros: there was none."""
        timestamp = ctypes.create_string_buffer(_TIMESTAMP_BYTES)
        self._library.device_greeted(self._device, place, timestamp)
        return timestamp.raw

    def greet(self, place: int, timestamp: bytes) -> None:
        """The peer has begun a handshake."""
        self._library.device_greet(self._device, place, timestamp)

    def locate(self, place: int, address: bytes) -> None:
        """Where datagrams to the peer go to."""
        self._library.device_locate(self._device, place, address, len(address))

    def addresses(self, count: int) -> list[bytes]:
        """Where datagrams to the peers in the first places go to now. A peer that moves changes
        its own."""
        buffer = ctypes.create_string_buffer(ADDRESS_BYTES * count)
        self._library.device_addresses(self._device, buffer, count)
        packed = buffer.raw
        return [packed[at : at + ADDRESS_BYTES] for at in range(0, len(packed), ADDRESS_BYTES)]

    def lacks_headers(self, count: int) -> bytes:
        """One byte for each of the first places. 1: no packet in VXLAN has gone to its peer yet."""
        buffer = ctypes.create_string_buffer(count)
        self._library.device_lacks_headers(self._device, buffer, count)
        return buffer.raw

    def open(self, place: int, session: Session, keys: Keys) -> None:
        """Accepts packets of a session."""
        self._library.device_open(
            self._device,
            place,
            session.index,
            session.remote_index,
            int(session.born * _NS),
            session.initiator,
            keys.sending,
            keys.receiving,
        )

    def use(self, place: int, index: int) -> None:
        """Sends packets to the peer in this session."""
        self._library.device_use(self._device, place, index)

    def close(self, index: int) -> None:
        """Forgets a session with its keys."""
        self._library.device_close(self._device, index)

    def discard(self, place: int) -> None:
        """Drops the frames that wait for a session with the peer."""
        self._library.device_discard(self._device, place)

    def keep_alive(self, place: int) -> None:
        """Sends an empty packet."""
        self._library.device_keep_alive(self._device, place)

    def send_message(self, place: int, datagram: bytes) -> None:
        """Sends a message of a handshake to the current address of the peer."""
        self._library.device_send_message(self._device, place, datagram, len(datagram))

    def reply(self, address: bytes, datagram: bytes) -> None:
        """Sends a message of a handshake to an address, as `Event` has it."""
        self._library.device_reply(self._device, address, datagram, len(datagram))

    def waiting(self, count: int) -> list[int]:
        """Those of the first places for which frames wait."""
        buffer = ctypes.create_string_buffer(count)
        self._library.device_has_waiting(self._device, buffer, count)
        return [place for place, has_frames in enumerate(buffer.raw) if has_frames]

    def send_waiting(self, place: int) -> int:
        """Sends the frames that waited for a session with the peer. Returns their number."""
        return int(self._library.device_send_waiting(self._device, place))

    def traffic(self, count: int) -> list[Traffic]:
        """The traffic of the peers in the first places."""
        buffer = ctypes.create_string_buffer(_TRAFFIC.size * count)
        self._library.device_traffic(self._device, buffer, count)
        return [
            Traffic(sent, received, last / _NS, _time(unanswered), _time(unacknowledged))
            for sent, received, _, _, last, unanswered, unacknowledged, _ in _TRAFFIC.iter_unpack(
                buffer.raw
            )
        ]


def _time(nanoseconds: int) -> float | None:
    return nanoseconds / _NS if nanoseconds else None
