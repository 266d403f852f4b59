"""The bytes of the values in the maps (services/router/bpf/state.h)."""

from __future__ import annotations

import struct
from collections.abc import Iterable
from dataclasses import dataclass, replace

from weave_router.core.planner.tunnels import VNI
from weave_router.core.rules.closed_ports import TUNNEL_PORT
from weave_router.features.fast_path.core.flow_cache import Counters

# After this time one packet of a connection takes the normal path.
LEASE_NS = 100_000_000
# The only key of a map with one value.
FIRST = bytes(4)
# struct peer: the MTU of the path, and the device that leads to it. 0: the programs find it.
PEER = struct.Struct("=II")
# struct note: the bytes before and after the number of the packet. That is 0 in a test run.
NOTE = struct.Struct("=134s2x16s")
_CONFIG = struct.Struct("=QII4s4sI2s6sHH")
CONFIG_BYTES = _CONFIG.size
_KEY = struct.Struct("=16s16s2s2sI")
KEY_BYTES = _KEY.size
# The values for a connection whose conntrack entry is relaxed, and after its reset (admission.h).
ADMITTED, RESET = struct.pack("=q", ~0), struct.pack("=q", ~1)
_FLOW = struct.Struct("=QIIHH6sH12s64s20s4s4x")
# SEAL_FACTOR in state.h.
_SEAL_FACTOR = 0x9E3779B97F4A7C15
_OF_IPV6 = 0x80
_FROM_PEER = 2 << 8
# The remaining hops of the packets that `flow` describes. Their traffic class is 0.
HOPS = 64
_COUNTERS = struct.Struct("=8Q")


@dataclass(frozen=True, slots=True)
class Config:
    """struct config. `address` is that of the node's tunnels, `device` and `mac` are those of the
    VXLAN device. `unwraps_ipv6`: the kernel can take IPv6 out of a tunnel."""

    is_on: bool = False
    epoch: int = 1
    address: bytes = bytes(4)
    device: int = 0
    mac: bytes = bytes(6)
    unwraps_ipv6: bool = True
    lease_ns: int = LEASE_NS
    direct_mtu: int = 0

    @classmethod
    def after(cls, former: bytes) -> Config:
        """The first value of a router that adopts the map. Stored connections become invalid."""
        _, _, epoch, *_, unwraps_ipv6, _ = _CONFIG.unpack(former)
        return cls(epoch=epoch, unwraps_ipv6=bool(unwraps_ipv6)).next_epoch()

    def next_epoch(self) -> Config:
        """All stored connections become invalid."""
        return replace(self, epoch=(self.epoch + 1) & 0xFFFFFFFF)

    def to_bytes(self) -> bytes:
        """The value of the map."""
        vni, port = struct.pack(">I", VNI << 8), struct.pack(">H", TUNNEL_PORT)
        ends = self.address, vni, self.device, port, self.mac
        return _CONFIG.pack(
            self.lease_ns, self.is_on, self.epoch, *ends, self.unwraps_ipv6, self.direct_mtu
        )


@dataclass(frozen=True, slots=True)
class Connection:
    """struct key. `device` is the one that packets arrive by, 0: a tunnel. Then `sender` is
    the address of the peer. Addresses have 4 or 16 bytes."""

    source: bytes
    destination: bytes
    ports: tuple[int, int]
    protocol: int
    device: int = 0
    sender: bytes = b""

    @classmethod
    def from_bytes(cls, key: bytes) -> Connection:
        """Reads a key of the map."""
        source, destination, near, far, origin = _KEY.unpack(key)
        octets, ports = 16 if origin & _OF_IPV6 else 4, (int.from_bytes(near), int.from_bytes(far))
        return cls(source[:octets], destination[:octets], ports, origin % _OF_IPV6, origin >> 8)

    def to_bytes(self) -> bytes:
        """The key of the map."""
        source, destination = (struct.pack(">H", port) for port in self.ports)
        origin = self.device << 8 | self.protocol | (_OF_IPV6 if len(self.source) == 16 else 0)
        return _KEY.pack(self.source, self.destination, source, destination, origin)


@dataclass(frozen=True, slots=True)
class FromPeer:
    """The key of the outer lease for the packets of a peer (outer.h)."""

    sender: bytes

    def to_bytes(self) -> bytes:
        """The key of the map."""
        return _KEY.pack(self.sender, b"", b"", b"", _FROM_PEER)


def lease(config: Config, key: FromPeer, device: int, expires_ns: int) -> bytes:
    """struct flow of an outer lease whose packets go to the VXLAN device `device`."""
    fields = _FLOW.pack(expires_ns, config.epoch, device, 0, 0, b"", 0, b"", b"", b"", b"")
    return fields + struct.pack("=I", _seal(fields, key.to_bytes()))


def flow(
    config: Config,
    connection: Connection,
    device: int,
    header: bytes,
    expires_ns: int,
    translation: bytes = b"",
) -> bytes:
    """struct flow of a connection whose packets leave through `device`."""
    start = expires_ns, config.epoch, device, False, HOPS, bytes(6), 1500
    sender = b"" if connection.device else connection.sender
    fields = _FLOW.pack(*start, bytes(12), header, translation, sender)
    return fields + struct.pack("=I", _seal(fields, connection.to_bytes()))


def _seal(fields: bytes, key: bytes) -> int:
    """The same as `seal` in state.h."""
    (mark,) = struct.unpack_from("=I", fields, len(fields) - 4)
    parts = mark, *struct.unpack_from("=16Q", fields), *struct.unpack("=5Q", key)
    return _polynomial(parts) >> 32


def _polynomial(parts: Iterable[int]) -> int:
    total: int = sum(part * _SEAL_FACTOR ** (place + 1) for place, part in enumerate(parts))
    return total % (1 << 64)


def counters_size(processors: int) -> int:
    """The bytes of the counters of all CPUs."""
    return _COUNTERS.size * processors


def read_counters(raw: bytes) -> Counters:
    """The sums over all CPUs."""
    return Counters(*map(sum, zip(*_COUNTERS.iter_unpack(raw), strict=True)))
