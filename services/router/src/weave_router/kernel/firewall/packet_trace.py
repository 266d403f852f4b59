"""The kernel's trace of packets through the chains of nftables (`nft monitor trace`)."""

from __future__ import annotations

import contextlib
import struct
from collections.abc import Callable, Iterable, Sequence

from weave_model.prefix import Family, Prefix
from weave_netlink import wire
from weave_netlink.listener import Listener, Overrun
from weave_netlink.socket import NETLINK_NETFILTER
from weave_netlink.wire import Message
from weave_router.core.rules import packet_trace
from weave_router.core.rules.packet_trace import Endpoint, Journey, Place, Step, Verdict
from weave_router.core.state import Accept
from weave_router.kernel.firewall.nftables import Nftables

# NFNLGRP_NFTRACE, as a bit of a bind mask.
_GROUPS = 1 << (9 - 1)
# NFNL_SUBSYS_NFTABLES and NFT_MSG_TRACE.
_TRACE = 10 << 8 | 17
_NFGENMSG_BYTES = 4
_FAMILIES = {1: "inet", 2: "ip", 5: "netdev", 7: "bridge", 10: "ip6"}
_BUFFER_BYTES = 1 << 20
# linux/netfilter/nf_tables.h: enum nft_trace_attributes, nft_verdict_attributes, nft_verdicts.
_TABLE, _CHAIN, _RULE, _TYPE, _VERDICT, _ID, _NETWORK_HEADER, _TRANSPORT_HEADER = (
    1,
    2,
    *range(3, 7),
    8,
    9,
)
_OUT_DEVICE, _POLICY = 12, 16
_VERDICT_CODE, _VERDICT_CHAIN = 1, 2
_TYPE_POLICY = 1
_DROP, _ACCEPT = 0, 1
_JUMPS = (-3, -4)
_NUMBER = struct.Struct("!i")
# The numbers of ICMP and ICMPv6 in the header of the packet.
_ICMP = (b"\x01", b"\x3a")


class Trace:
    """A trace that runs until `end`."""

    def __init__(
        self,
        nft: Nftables,
        starts: Iterable[tuple[Place, str]],
        *,
        dropped: str = "",
        answers: str = "",
        trial: Sequence[str] = (),
        is_owned: bool = False,
    ) -> None:
        """`starts`: matches that select packets, each with the hook where it applies. The rest: see
        `core.rules.packet_trace.table`.

        Raises NftablesError or OSError.
        """
        self._nft = nft
        self._table = f"inet {packet_trace.OWNED_TABLE if is_owned else packet_trace.TABLE}"
        self._listener = Listener(NETLINK_NETFILTER, _GROUPS, _BUFFER_BYTES)
        try:
            # A killed process may have left a table behind.
            nft.remove(self._table)
            table = packet_trace.table(
                starts, dropped=dropped, answers=answers, trial=trial, is_owned=is_owned
            )
            nft.run(self._table, table)
        except BaseException:
            self._listener.close()
            raise

    def end(self) -> list[Journey]:
        """The journeys of the selected packets. Raises NftablesError or OSError."""
        return packet_trace.journeys(self.steps())

    def take(self) -> list[Step]:
        """The messages so far. The trace goes on, and does not return them again."""
        return _steps(self._listener)

    def steps(self) -> list[Step]:
        """Ends the trace like `end`, and returns all its messages."""
        try:
            self._nft.remove(self._table)
            return _steps(self._listener)
        finally:
            self._listener.close()


def follow(
    nft: Nftables, starts: Iterable[tuple[Place, str]], work: Callable[[], object]
) -> list[Journey]:
    """The journeys of the packets that match while `work` runs. Raises NftablesError or OSError."""
    trace = Trace(nft, starts)
    try:
        work()
    finally:
        journeys = trace.end()
    return journeys


def _steps(listener: Listener) -> list[Step]:
    messages: list[Message] = []
    with contextlib.suppress(Overrun):
        while True:
            messages += listener.read()
            if listener.is_drained:
                break
    steps = (_step(message) for message in messages if message.kind == _TRACE)
    return [e for e in steps if not (e.is_ours and e.chain.chain in packet_trace.LABELLING)]


def _step(message: Message) -> Step:
    attributes = wire.parse_attributes(message.payload, _NFGENMSG_BYTES)
    verdict = wire.parse_attributes(attributes.get(_VERDICT, b""))
    is_policy = _number(attributes.get(_TYPE)) == _TYPE_POLICY
    code = _number(attributes.get(_POLICY) if is_policy else verdict.get(_VERDICT_CODE))
    return Step(
        packet=wire.read_u32(attributes[_ID]),
        chain=Accept(
            _FAMILIES.get(message.payload[0], "?"),
            wire.read_text(attributes.get(_TABLE, b"")),
            wire.read_text(attributes.get(_CHAIN, b"")),
        ),
        verdict=_read_verdict(code),
        target=wire.read_text(verdict.get(_VERDICT_CHAIN, b"")),
        source=_source(attributes.get(_NETWORK_HEADER, b"")),
        destination=_destination(
            attributes.get(_NETWORK_HEADER, b""), attributes.get(_TRANSPORT_HEADER, b"")
        ),
        is_policy=is_policy,
        rule=int.from_bytes(attributes.get(_RULE, b""), "big"),
        leaves_by=int.from_bytes(attributes.get(_OUT_DEVICE, b""), "big"),
    )


def _source(header: bytes) -> Prefix | None:
    """The source address of an IP header (RFC 791, RFC 8200)."""
    version = header[0] >> 4 if header else 0
    if version == Family.IPV4 and len(header) >= 20:
        return Prefix.from_bytes(header[12:16], 32)
    if version == Family.IPV6 and len(header) >= 40:
        return Prefix.from_bytes(header[8:24], 128)
    return None


def _destination(header: bytes, transport: bytes) -> Endpoint | None:
    """The address, and the port as TCP, UDP and SCTP have it. 0: ICMP has none."""
    version = header[0] >> 4 if header else 0
    if len(transport) < 4:
        return None
    protocol = header[9:10] if version == Family.IPV4 else header[6:7]
    port = 0 if protocol in _ICMP else int.from_bytes(transport[2:4], "big")
    if version == Family.IPV4 and len(header) >= 20:
        return Prefix.from_bytes(header[16:20], 32), port
    if version == Family.IPV6 and len(header) >= 40:
        return Prefix.from_bytes(header[24:40], 128), port
    return None


def _read_verdict(code: int | None) -> Verdict:
    if code in _JUMPS:
        return Verdict.JUMP
    if code is None or code < 0:
        return Verdict.OTHER
    # The kernel may add a reason in the upper half.
    return {_DROP: Verdict.DROP, _ACCEPT: Verdict.ACCEPT}.get(code & 0xFFFF, Verdict.OTHER)


def _number(payload: bytes | None) -> int | None:
    return int(_NUMBER.unpack_from(payload)[0]) if payload else None
