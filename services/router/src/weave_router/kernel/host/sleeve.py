"""WireGuard devices of a process in user space, for kernels without WireGuard.

The router opens a TUN device and a UDP socket, and the process `weave_sleeve` carries the packets
between them. Both keep the descriptors, so either may start again without losing a packet.

A process connects to a unix socket once for each device, and both sides send lines:

    sleeve -> router   "new": it asks for a device
                       "running", with the descriptors: it has a device already
                       a `WireGuardState` as JSON, whenever its peers have changed
                       "leaving": it asks whether it may end
    router -> sleeve   a `WireGuardSetup` as JSON for each change; the first after "new" comes with
                       the descriptors
                       "stay" or "go", as the answer to "leaving"
"""

from __future__ import annotations

import contextlib
import errno
import os
import selectors
import socket
import threading
import time
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from ipaddress import ip_address
from pathlib import Path
from typing import Protocol

from weave_model.prefix import Prefix
from weave_model.wireguard import (
    WireGuardPeer,
    WireGuardSetup,
    WireGuardState,
    decode_state,
    encode_setup,
)
from weave_netlink.wireguard import Device, Endpoint, Peer, Range
from weave_runtime.tasks.retried import Retried

_CHUNK = 65536
# sleeve reads immediately, so a send that blocks for a second means that it hangs.
_SEND_TIMEOUT_S = 1.0
# After a kill, the next process takes the device in less time. Packets wait until then.
ABSENT_S = 5.0


class Opener(Protocol):
    """Makes what a process needs for a device."""

    def open(self, name: str, port: int) -> tuple[int, int, int]:
        """Descriptors of the TUN device, of a UDP socket at this port, and of empty memory. Raises
        OSError, with EBUSY if a process has the device already."""
        ...

    def mtu_and_hosts(self, device: int) -> tuple[int, tuple[str, ...]]:
        """Returns the MTU of the TUN device with this descriptor, and the addresses that tunnels
        of this node have inside WireGuard. The MTU is 0 if the device is gone."""
        ...

    def close(self) -> None:
        """Is not needed any more."""
        ...


@dataclass(slots=True)
class _Held:
    """A device, with its peers as the process or this router named them last."""

    descriptors: tuple[int, ...]
    port: int
    # What the opener says of the device.
    mtu: int = 0
    hosts: tuple[str, ...] = ()
    # Empty if an earlier router has made it.
    private_key: bytes = field(default=b"", repr=False)
    # The public key. Empty until the process has answered.
    key: bytes = b""
    peers: dict[bytes, WireGuardPeer] = field(default_factory=dict)
    link: socket.socket | None = None
    # When the last process was gone, on the monotonic clock.
    left_at: float = 0.0


@dataclass(slots=True)
class _Caller:
    """A connection, and what came over it."""

    unread: bytes = b""
    descriptors: tuple[int, ...] = ()
    is_idle: bool = False


class Sleeves:
    """Has the methods of `weave_netlink.wireguard.WireGuard`, and the same meaning."""

    def __init__(self, path: Path, opener: Opener) -> None:
        """`path`: where processes ask for devices."""
        self._opener = opener
        self._lock = threading.Lock()
        self._devices: dict[str, _Held] = {}
        self._carrying = Retried("carry encrypted packets")
        self._callers: dict[socket.socket, _Caller] = {}
        self._selector = selectors.DefaultSelector()
        self._server = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        # A waiting process ends if it finds the socket before its permissions. The first name is
        # no longer than the final one, because the paths of sockets have a limit.
        early = path.with_name(f".{path.name[1:]}" if path.name[1:] else "~")
        early.unlink(missing_ok=True)
        self._server.bind(str(early))
        # A device comes with its private key. So only the group of the folder may ask.
        os.chown(early, -1, path.parent.stat().st_gid)
        early.chmod(0o660)
        self._server.listen()
        early.replace(path)
        self._selector.register(self._server, selectors.EVENT_READ)
        # `close` writes a byte to this pair, which ends the thread.
        self._stop_reader, self._stop_writer = socket.socketpair()
        self._selector.register(self._stop_reader, selectors.EVENT_READ)
        self._thread = threading.Thread(target=self._serve, name="sleeves", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Ends the connections. The processes continue. Idempotent."""
        if self._thread.is_alive():
            self._stop_writer.send(b".")
            self._thread.join()
            for each in (self._server, self._stop_reader, self._stop_writer, *self._callers):
                each.close()
            for held in self._devices.values():
                _close(held.descriptors)
            self._opener.close()
            self._carrying.give_up()

    def device(self, name: str) -> Device:
        """See WireGuard. Raises OSError if no process carries the packets."""
        with self._lock:
            held = self._present(name)
            if held is None:
                return Device(b"", 0, {})
            is_absent = held.link is None and time.monotonic() - held.left_at >= ABSENT_S
            if is_absent or not held.key:
                raise OSError(_waits(name))
            peers = {key: _to_netlink(peer) for key, peer in held.peers.items()}
            return Device(held.key, held.port, peers)

    def set_private_key(self, name: str, key: bytes, port: int) -> None:
        """See WireGuard. Opens the device, if there is none. Raises OSError."""
        with self._lock:
            held = self._present(name)
            if held is None:
                held = self._open(name, port)
            held.private_key = key
            self._send_setup(name, held)
            self._hand_out()

    def set_peers(self, name: str, peers: Iterable[Peer]) -> None:
        """See WireGuard."""
        with self._lock:
            held = self._devices[name]
            for peer in peers:
                known = held.peers.pop(peer.key, None)
                made = _from_netlink(peer, known)
                for key, other in held.peers.items():
                    if not set(made.blocks).isdisjoint(other.blocks):
                        left = tuple(b for b in other.blocks if b not in made.blocks)
                        held.peers[key] = replace(other, blocks=left)
                held.peers[peer.key] = made
            self._send_setup(name, held)

    def remove_peers(self, name: str, keys: Iterable[bytes]) -> None:
        """See WireGuard."""
        with self._lock:
            held = self._devices[name]
            removed = held.peers.keys() & set(keys)
            for key in removed:
                del held.peers[key]
            if removed:
                self._send_setup(name, held)

    def without_headers(self, name: str) -> frozenset[bytes]:
        """The keys of the peers whose packets the process cannot put into VXLAN yet."""
        with self._lock:
            peers = self._devices[name].peers.values() if name in self._devices else ()
            return frozenset(peer.key for peer in peers if peer.lacks_headers)

    def free_ports(self) -> None:
        """Closes the sockets of devices that are gone."""
        with self._lock:
            self._free_ports()

    def _free_ports(self) -> None:
        for name in list(self._devices):
            self._present(name)

    def _open(self, name: str, port: int) -> _Held:
        self._free_ports()
        try:
            descriptors = self._opener.open(name, port)
        except OSError as error:
            if error.errno == errno.EBUSY:
                # An earlier router has opened it, and the process will say so.
                raise OSError(_waits(name)) from error
            raise
        held = self._devices[name] = _Held(
            descriptors, port, *self._opener.mtu_and_hosts(descriptors[0])
        )
        return held

    def _present(self, name: str) -> _Held | None:
        """The device, if it still exists."""
        held = self._devices.get(name)
        if held is None:
            return None
        mtu, hosts = self._opener.mtu_and_hosts(held.descriptors[0])
        if not mtu:
            _close(self._devices.pop(name).descriptors)
            self._report()
            return None
        if (mtu, hosts) != (held.mtu, held.hosts):
            held.mtu, held.hosts = mtu, hosts
            self._send_setup(name, held)
        return held

    def _send_setup(self, name: str, held: _Held) -> None:
        """Tells the process about the device. Without a process, the next one gets it."""
        if held.link is not None:
            try:
                held.link.sendall(_setup(name, held))
            except OSError:
                # A part of the line may have been sent. The process calls again.
                with contextlib.suppress(OSError):
                    held.link.shutdown(socket.SHUT_RDWR)

    def _hand_out(self) -> None:
        """Gives devices without a process to processes that ask for one."""
        idle = [link for link, caller in self._callers.items() if caller.is_idle]
        for name, held in self._devices.items():
            # A process would end at once with a device that is gone.
            while held.link is None and idle and self._opener.mtu_and_hosts(held.descriptors[0])[0]:
                link = idle.pop()
                with contextlib.suppress(OSError):
                    socket.send_fds(link, [_setup(name, held)], held.descriptors)
                    held.link, self._callers[link].is_idle = link, False

    def _serve(self) -> None:
        while True:
            for key, _ in self._selector.select():
                if key.fileobj is self._stop_reader:
                    return
                with self._lock:
                    if key.fileobj is self._server:
                        self._accept()
                    elif isinstance(key.fileobj, socket.socket):
                        self._listen(key.fileobj)

    def _accept(self) -> None:
        link, _ = self._server.accept()
        link.settimeout(_SEND_TIMEOUT_S)
        self._callers[link] = _Caller()
        self._selector.register(link, selectors.EVENT_READ)

    def _listen(self, link: socket.socket) -> None:
        caller = self._callers[link]
        try:
            content, descriptors, _, _ = socket.recv_fds(link, _CHUNK, 3)
            caller.descriptors += tuple(descriptors)
            if not content:
                raise ConnectionResetError
            *lines, caller.unread = (caller.unread + content).split(b"\n")
            for line in lines:
                self._take(link, caller, line)
        except OSError, ValueError:
            self._forget(link)
            # A process also ends because its device was deleted, as after a change of the keys.
            self._free_ports()
        self._hand_out()
        self._report()

    def _report(self) -> None:
        """The status names a lost process long before the node counts as not ready."""
        left = [name for name, held in self._devices.items() if held.left_at and not held.link]
        if left:
            self._carrying.failed(_waits(left[0]), is_lasting=True)
        else:
            self._carrying.succeeded()

    def _take(self, link: socket.socket, caller: _Caller, line: bytes) -> None:
        if line in {b"new", b"running"}:
            caller.is_idle = line == b"new"
            return
        if line == b"leaving":
            # Each process has one idle connection, also the one that asks.
            is_alone = sum(each.is_idle for each in self._callers.values()) < 2
            link.sendall(b"stay\n" if is_alone else b"go\n")
            return
        state = decode_state(line)
        held = self._devices.get(state.device)
        if held is None:
            held = self._adopt(state, caller)
        for peer in state.peers:
            if known := held.peers.get(peer.key):
                # The process may not know yet what this router has said since.
                held.peers[peer.key] = replace(
                    peer,
                    blocks=known.blocks,
                    keep_alive_s=known.keep_alive_s,
                    shared_key=known.shared_key,
                )
        held.key = state.key
        if held.link is not link:
            held.link = link
            self._send_setup(state.device, held)

    def _adopt(self, state: WireGuardState, caller: _Caller) -> _Held:
        """Takes over a device that an earlier router has opened."""
        if len(caller.descriptors) != 3:
            raise ValueError("a device without descriptors")
        mtu, hosts = self._opener.mtu_and_hosts(caller.descriptors[0])
        if not mtu:
            raise ValueError("a device that is gone")
        held = _Held(caller.descriptors, _port(caller.descriptors[1]), mtu, hosts)
        held.peers = {peer.key: peer for peer in state.peers}
        self._devices[state.device], caller.descriptors = held, ()
        return held

    def _forget(self, link: socket.socket) -> None:
        self._selector.unregister(link)
        _close(self._callers.pop(link).descriptors)
        link.close()
        for held in self._devices.values():
            if held.link is link:
                held.link, held.left_at = None, time.monotonic()


def _waits(name: str) -> str:
    return f"{name} waits for the process `weave_sleeve`"


def _setup(name: str, held: _Held) -> bytes:
    peers = tuple(held.peers.values())
    return encode_setup(WireGuardSetup(name, held.mtu, peers, held.private_key, held.hosts))


def _from_netlink(peer: Peer, known: WireGuardPeer | None) -> WireGuardPeer:
    blocks = tuple(Prefix.from_bytes(*each) for each in sorted(peer.ranges))
    underlay, port = "", 0
    if peer.endpoint is not None:
        underlay, port = str(ip_address(peer.endpoint.address)), peer.endpoint.port
    shared_key = peer.shared_key
    if shared_key is None:
        shared_key = known.shared_key if known else b""
    reported = (known.handshake_at, known.lacks_headers) if known else (0, True)
    return WireGuardPeer(peer.key, blocks, underlay, port, peer.keepalive_s, shared_key, *reported)


def _to_netlink(peer: WireGuardPeer) -> Peer:
    ranges = frozenset(Range(block.to_bytes(), block.length) for block in peer.blocks)
    endpoint = Endpoint(ip_address(peer.underlay).packed, peer.port) if peer.underlay else None
    shared_key = peer.shared_key or None
    return Peer(peer.key, endpoint, ranges, peer.keep_alive_s, shared_key, peer.handshake_at)


def _port(udp: int) -> int:
    with socket.socket(fileno=os.dup(udp)) as each:
        return int(each.getsockname()[1])


def _close(descriptors: Iterable[int]) -> None:
    for descriptor in descriptors:
        os.close(descriptor)
