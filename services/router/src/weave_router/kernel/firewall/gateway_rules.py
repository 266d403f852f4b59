"""Rules that turn a neighbour request for the gateway into its answer, and send it back.
Others keep the node's DHCP client and a pod apart.

They have the form in which the kernel lists them, so they can be compared with what is there. The
numbers are those of linux/netfilter/nf_tables.h.
"""

from __future__ import annotations

from typing import NamedTuple

from weave_netlink import wire
from weave_netlink.nftables import Code, big, decide, expression, nest
from weave_router.core.naming import GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC

_LINK, _NETWORK, _TRANSPORT = 0, 1, 2
_META_PROTOCOL, _META_IIF, _META_L4PROTO = 1, 4, 16


class _Field(NamedTuple):
    """`checksum`: type, offset and flags of the checksum that covers the field."""

    base: int
    offset: int
    length: int
    checksum: tuple[int, int, int] = (0, 0, 0)


_TO_MAC, _FROM_MAC = _Field(_LINK, 0, 6), _Field(_LINK, 6, 6)
# RFC 826
_OPERATION = _Field(_NETWORK, 6, 2)
_SENDER_MAC, _SENDER = _Field(_NETWORK, 8, 6), _Field(_NETWORK, 14, 4)
_TARGET_MAC, _TARGET = _Field(_NETWORK, 18, 6), _Field(_NETWORK, 24, 4)
# RFC 4861 sections 4.3 and 4.4
_PSEUDO_HEADER, _ICMP = (0, 0, 1), (1, 2, 0)
_SOURCE, _DESTINATION = (_Field(_NETWORK, offset, 16, _PSEUDO_HEADER) for offset in (8, 24))
_TYPE, _FLAGS = _Field(_TRANSPORT, 0, 2, _ICMP), _Field(_TRANSPORT, 4, 4, _ICMP)
_SOLICITED = _Field(_TRANSPORT, 8, 16)
_OPTION_HEAD, _OPTION = _Field(_TRANSPORT, 24, 2), _Field(_TRANSPORT, 24, 8, _ICMP)
# RFC 2131 section 2. The node's client names the hardware address of its end of the link.
_UDP, _SERVER_PORT, _CLIENT_PORT = b"\x11", (67).to_bytes(2), (68).to_bytes(2)
_TO_PORT, _CLIENT_MAC = _Field(_TRANSPORT, 2, 2), _Field(_TRANSPORT, 36, 6)
_PROTOCOL, _IP_HEADER_BYTES = _Field(_NETWORK, 9, 1), 20


def of_link() -> list[bytes]:
    """The rules that each packet of a pod meets."""
    offer = _has(_TO_PORT, _CLIENT_PORT) + _has(_CLIENT_MAC, GATEWAY_MAC)
    return [
        # Most packets are TCP, which no other rule concerns.
        _meta(_META_L4PROTO) + _equals(b"\x06") + decide(Code.ACCEPT),
        _meta(_META_PROTOCOL) + _equals(b"\x08\x06") + decide(Code.GOTO, "answer4"),
        _meta(_META_L4PROTO) + _equals(b"\x3a") + decide(Code.GOTO, "answer6"),
        _meta(_META_L4PROTO) + _equals(_UDP) + offer + decide(Code.DROP),
    ]


def to_link() -> list[bytes]:
    """The rules that each packet to a pod meets.

    dhcpcd reads a device before any rule does. But a pod that sees no request lacks the random
    number that an answer must have. Some kernels find no transport header at this hook.
    """
    port, mac = (
        _Field(_NETWORK, _IP_HEADER_BYTES + f.offset, f.length) for f in (_TO_PORT, _CLIENT_MAC)
    )
    request = _has(port, _SERVER_PORT) + _has(_PROTOCOL, _UDP) + _has(mac, GATEWAY_MAC)
    return [request + decide(Code.DROP)]


def shared() -> dict[str, list[bytes]]:
    """The chains that those rules lead to."""
    ipv4, ipv6 = GATEWAY_IPV4.to_bytes(), GATEWAY_IPV6.to_bytes()
    arp = [
        _meta(_META_PROTOCOL) + _equals(b"\x08\x06"),
        _has(_OPERATION, b"\0\1") + _has(_TARGET, ipv4),
        _set(_OPERATION, b"\0\2"),
        _turn(_SENDER_MAC, _TARGET_MAC, GATEWAY_MAC) + _turn(_SENDER, _TARGET, ipv4),
    ]
    asks = _meta(_META_PROTOCOL) + _equals(b"\x86\xdd")
    asks += _has(_TYPE, b"\x87\0") + _has(_SOLICITED, ipv6)
    # A request to a known hardware address may lack the option. Then its answer needs none.
    option = _has(_OPTION_HEAD, b"\1\1") + _set(_OPTION, b"\2\1" + GATEWAY_MAC)
    # The flags: router, solicited, override.
    answer = (
        _set(_TYPE, b"\x88\0") + _set(_FLAGS, b"\xe0\0\0\0") + _turn(_SOURCE, _DESTINATION, ipv6)
    )
    send = _turn(_FROM_MAC, _TO_MAC, GATEWAY_MAC) + _meta(_META_IIF) + expression("fwd", big(1, 1))
    back = decide(Code.GOTO, "back")
    return {
        "back": [send],
        "answer4": [b"".join(arp) + back],
        "answer6": [asks + option, asks + answer + back],
    }


def _turn(source: _Field, destination: _Field, own: bytes) -> bytes:
    return _load(source) + _store(destination) + _set(source, own)


def _has(field: _Field, value: bytes) -> bytes:
    return _load(field) + _equals(value)


def _set(field: _Field, value: bytes) -> bytes:
    return expression("immediate", big(1, 1), nest(2, wire.attribute(1, value))) + _store(field)


def _meta(key: int) -> bytes:
    return expression("meta", big(2, key), big(1, 1))


def _equals(value: bytes) -> bytes:
    return expression("cmp", big(1, 1), big(2, 0), nest(3, wire.attribute(1, value)))


def _load(field: _Field) -> bytes:
    return expression("payload", big(1, 1), *map(big, (2, 3, 4), field[:3], strict=False))


def _store(field: _Field) -> bytes:
    values = (*field[:3], *field.checksum)
    return expression("payload", big(5, 1), *map(big, (2, 3, 4, 6, 7, 8), values, strict=False))
