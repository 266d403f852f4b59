"""Runs each program with packets that reach no device. So the router notices a kernel that lacks
something before a packet of a pod is lost.

The programs must learn a connection from an accepted packet, and from no other one. Then they must
change the next packet as the normal path does.
"""

from __future__ import annotations

import errno
import struct
import time
from dataclasses import replace

from weave_router.core.rules.ruleset import ACCEPTED
from weave_router.features.fast_path.kernel import layout
from weave_router.features.fast_path.kernel.layout import FIRST, HOPS, Config, Connection
from weave_router.features.fast_path.kernel.library import Library, Loaded
from weave_router.features.fast_path.kernel.samples import (
    IPV4,
    IPV6,
    LOOPBACK,
    NODE,
    PEER,
    SOURCE_PORT,
    by_kernel,
    frame,
    tunnelled,
)

# linux/pkt_cls.h: the packet continues on the normal path, or goes to another device.
_CONTINUE, _REDIRECT = 0xFFFFFFFF, 7
# struct __sk_buff: the mark, and the device that the packet came from.
_CONTEXT = struct.Struct("=8xI24xI")
# Packets of a connection, of which the programs leave one in 16 to the VXLAN device.
_TRIES = 20
# A lease must not end while a busy machine delays the test.
_CONFIG = Config(is_on=True, address=NODE, lease_ns=3600 * 10**9)


def run(library: Library, loaded: Loaded) -> bool:
    """Tests programs that are not attached yet, and leaves them switched off. Raises OSError if
    they treat a packet wrongly.

    Returns whether the kernel can take IPv6 packets out of a tunnel.
    """
    settings, peers = loaded.map("weave_config"), loaded.map("weave_peers")
    settings[FIRST], peers[PEER] = _CONFIG.to_bytes(), layout.PEER.pack(1450, LOOPBACK)
    ipv4, ipv6 = _Trial(library, loaded, IPV4), _Trial(library, loaded, IPV6)
    try:
        for family, trial in (("IPv4", ipv4), ("IPv6", ipv6)):
            _require(f"{family} between pods of one node", is_right=trial.reaches_pod())
            _require(f"{family} to another node", is_right=trial.enters_tunnel())
            _require(f"{family} with an outer lease", is_right=trial.is_wrapped())
        _require("IPv4 from another node", is_right=ipv4.leaves_tunnel())
        _require("IPv4 with the outer lease of its sender", is_right=ipv4.is_unwrapped())
        settings[FIRST] = replace(_CONFIG, direct_mtu=1450).to_bytes()
        _require("IPv4 on a direct path", is_right=ipv4.goes_direct())
        return ipv6.leaves_tunnel() and ipv6.is_unwrapped()
    finally:
        settings[FIRST] = Config().to_bytes()
        del peers[PEER]


def _require(packets: str, *, is_right: bool) -> None:
    if not is_right:
        raise OSError(errno.EOPNOTSUPP, f"the self-test fails on this kernel for {packets}")


class _Trial:
    """The ways of one connection. Each method returns whether its packets are right."""

    def __init__(self, library: Library, loaded: Loaded, connection: Connection) -> None:
        self._library = library
        self._loaded = loaded
        self._connection = connection
        self._flows = loaded.map("weave_flows")
        self._sent, self._routed = frame(connection), frame(connection, HOPS - 1)
        self._outer = by_kernel(tunnelled(self._routed, NODE, PEER))

    def reaches_pod(self) -> bool:
        return self._learn({"weave_to_pod": self._routed}) == self._routed

    def enters_tunnel(self) -> bool:
        normal_path = {"weave_to_tunnel": self._routed, "weave_to_wire": self._outer}
        return self._is_in_tunnel(self._learn(normal_path))

    def is_wrapped(self) -> bool:
        first = self._run("weave_to_tunnel", self._routed)
        self._run("weave_to_wire", self._outer)
        verdict, packet = self._run("weave_to_tunnel", self._routed)
        self._forget()
        is_wrapped = verdict == _REDIRECT and self._is_in_tunnel(packet)
        return first == (_CONTINUE, self._routed) and is_wrapped

    def is_unwrapped(self) -> bool:
        """This method stores the lease itself, for the reason of `leaves_tunnel`."""
        key, expires_ns = layout.FromPeer(PEER), time.monotonic_ns() + _CONFIG.lease_ns
        outer = tunnelled(self._sent, PEER, NODE)
        first = self._run("weave_from_wire", outer)
        self._flows[key.to_bytes()] = layout.lease(_CONFIG, key, LOOPBACK, expires_ns)
        results = set()
        for _ in range(_TRIES):
            # Otherwise the packet would follow the last one into the queue of the VXLAN device.
            self._run("weave_from_peer", self._sent)
            results.add(self._run("weave_from_wire", outer))
        self._forget()
        return first == (_CONTINUE, outer) and results - {first} == {(_REDIRECT, self._sent)}

    def goes_direct(self) -> bool:
        sent = self._learn({"weave_to_wire": self._routed})
        received = self._learn({"weave_to_pod": self._routed}, first="weave_from_wire")
        return sent == received == self._routed

    def leaves_tunnel(self) -> bool:
        """This method stores the connection itself. The programs need `tc_index` for that, which a
        test run cannot set."""
        connection = replace(self._connection, device=0, sender=PEER)
        key, expires_ns = connection.to_bytes(), time.monotonic_ns() + _CONFIG.lease_ns
        self._flows[key] = layout.flow(_CONFIG, connection, LOOPBACK, b"", expires_ns)
        result = self._run("weave_from_wire", tunnelled(self._sent, PEER, NODE))
        del self._flows[key]
        return result == (_REDIRECT, self._routed)

    def _learn(self, normal_path: dict[str, bytes], first: str = "weave_from_pod") -> bytes:
        """Sends two packets along these programs, of which the rules accept only the second one.
        Returns the third packet as the fast path sends it. Empty: a program was wrong."""
        for mark in (0, ACCEPTED):
            for program, packet in {first: self._sent, **normal_path}.items():
                if self._run(program, packet, mark) != (_CONTINUE, packet):
                    return b""
        verdict, packet = self._run(first, self._sent)
        if verdict != _REDIRECT:
            return b""
        self._forget()
        return packet

    def _forget(self) -> None:
        for key in self._flows.keys(layout.KEY_BYTES):
            del self._flows[key]

    def _is_in_tunnel(self, packet: bytes) -> bool:
        port = int.from_bytes(packet[SOURCE_PORT], "big")
        return packet == tunnelled(self._routed, NODE, PEER, port)

    def _run(self, name: str, packet: bytes, mark: int = 0) -> tuple[int, bytes]:
        """Runs a program, and gives its note to all CPUs. The next one may run on any of them."""
        notes = self._loaded.map("weave_note")
        processors = self._library.call("libbpf_num_possible_cpus")
        size, context = layout.NOTE.size * processors, _CONTEXT.pack(mark, LOOPBACK)
        before = layout.NOTE.unpack_from(notes.read(FIRST, size))
        result = self._library.run(self._loaded.program(name), packet, context=context)
        after = layout.NOTE.iter_unpack(notes.read(FIRST, size))
        written = next((note for note in after if note != before), before)
        notes[FIRST] = layout.NOTE.pack(*written) * processors
        return result
