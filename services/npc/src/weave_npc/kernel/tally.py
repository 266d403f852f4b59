"""Counts packets in the kernel by source, destination, protocol and port.

A tally is a chain with four sets for each family:

| set     | content                                                                     |
|---------|-----------------------------------------------------------------------------|
| counts  | a counter for each key                                                      |
| granted | the keys that may be counted without asking `rates` again; never renewed    |
| rates   | a limit of new keys for each source                                         |
| beyond  | a counter for each source and protocol, of packets that got no key          |

So one source has at most 4,000 keys, even if it repeats a port scan for ever.
"""

from __future__ import annotations

import struct
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from weave_model.prefix import Family, Prefix
from weave_netlink import wire
from weave_netlink.nftables import Code, Messages, SetFlag, Type, big, decide, expression, register
from weave_netlink.socket import NetlinkSocket
from weave_netlink.wire import Request
from weave_npc.core.enforcement.rules import End
from weave_npc.core.growth import LIFE_S, Growth, Reading
from weave_npc.kernel import expressions
from weave_npc.kernel.expressions import ADDRESS, PROTOCOLS
from weave_policy.facts import Protocol

_COUNTS, _GRANTED, _RATES, _BEYOND = "counts", "granted", "rates", "beyond"
_GRANTED_S, _KEYS_PER_S, _KEY_BURST = 120, 10, 1000
# The kernel makes room for a set in advance, by the lower 16 bits of its size.
ROOMY = 1 << 16
_MOST_COUNTS, _MOST_BEYOND = 1 << 15, 1 << 12
SWEEP_S = 10
_PROTOCOL_NAMES = {number: protocol for protocol, number in PROTOCOLS.items()}
# linux/netfilter/nf_tables.h
_TRANSPORT, _L4PROTO, _NOT_EQUAL = 2, 16, 1
_CT_SOURCE, _CT_DESTINATION = {Family.IPV4: 19, Family.IPV6: 21}, {Family.IPV4: 20, Family.IPV6: 22}
_CT_SOURCE_PORT, _ORIGINAL, _REPLY = 11, 0, 1
_KEY, _EXPIRATION, _EXPRESSION = 1, 5, 7
_RETURN = decide(Code.RETURN)


class Counted(NamedTuple):
    """Packets since the last reading. The destination is unknown if they got no key."""

    source: Prefix
    destination: Prefix | None
    protocol: Protocol | None
    port: int
    # The address before DNAT, in a tally of connections.
    asked: Prefix | None
    packets: int
    # Of the monotonic clock.
    last_s: float


@dataclass(frozen=True, slots=True)
class Tally:
    """`name` is that of the chain. With `is_tracked`, a packet counts for the ends of its
    connection, whatever its direction is."""

    name: str
    is_tracked: bool = False

    def sets(self, messages: Messages) -> Iterator[Request]:
        """Creates the sets."""
        flags = SetFlag.DYNAMIC | SetFlag.TIMEOUT
        for family in Family:
            address = ADDRESS[family]
            key = [address] * (2 + self.is_tracked) + [Type.PROTOCOL, Type.PORT]
            for part, fields, size, life_s in (
                (_COUNTS, key, _MOST_COUNTS, LIFE_S),
                (_GRANTED, key, ROOMY, _GRANTED_S),
                (_RATES, [address], ROOMY, _GRANTED_S),
                (_BEYOND, [address, Type.PROTOCOL], _MOST_BEYOND, LIFE_S),
            ):
                name = self._set(part, family)
                yield messages.set(
                    name, fields, flags, size=size, timeout_s=life_s, sweep_s=SWEEP_S
                )

    def set_names(self) -> set[str]:
        """Their names."""
        parts = _COUNTS, _GRANTED, _RATES, _BEYOND
        return {self._set(part, family) for part in parts for family in Family}

    def rules(self) -> Iterator[bytes]:
        """Those of the chain. It always returns."""
        zero = wire.attribute(1, bytes(8)), wire.attribute(2, bytes(8))
        counter = expressions.of_element(expression("counter", *zero))
        limit = expressions.of_element(expressions.limit(_KEYS_PER_S, _KEY_BURST))
        for protocol in (*Protocol, None):
            for family in Family:
                counts, granted, rates = (self._set(e, family) for e in (_COUNTS, _GRANTED, _RATES))
                fits = expressions.is_family(family) + _has_protocol(protocol)
                key = self._key(family, has_port=protocol is not None)
                counted = key + expressions.refresh(counts, counter)
                yield fits + key + expressions.is_known(granted) + counted + _RETURN
                may = self._source(family) + expressions.refresh(rates, limit)
                yield fits + may + counted + key + expressions.remember(granted) + _RETURN
        for family in Family:
            key = self._source(family) + expressions.meta(_L4PROTO, family.octets)
            counted = expressions.refresh(self._set(_BEYOND, family), counter)
            yield expressions.is_family(family) + key + counted

    def read(
        self, socket: NetlinkSocket, messages: Messages, growths: dict[str, Growth]
    ) -> Iterator[Counted]:
        """What was added since the readings in `growths`, which it renews at once.

        Raises OSError.
        """
        names = {self._set(p, f): (p, f) for p in (_COUNTS, _BEYOND) for f in Family}
        grown = {}
        for name in names:
            found = _readings(socket, messages.dump_elements(name))
            grown[name] = growths.setdefault(name, Growth()).take(found, time.monotonic())
        return (_counted(*each, *names[name]) for name in names for each in grown[name].items())

    def _set(self, part: str, family: Family) -> str:
        return f"{self.name}-{part}{family}"

    def _source(self, family: Family) -> bytes:
        if self.is_tracked:
            return _tracked(_CT_SOURCE[family], _ORIGINAL, 0)
        return expressions.address(End.SOURCE, family, 0)

    def _key(self, family: Family, *, has_port: bool) -> bytes:
        width = family.octets
        at = (2 + self.is_tracked) * width
        port = expressions.payload(_TRANSPORT, 2, 2, at + 4)
        if self.is_tracked:
            others = asked(family, width) + _tracked(_CT_SOURCE[family], _REPLY, 2 * width)
        else:
            others = expressions.address(End.DESTINATION, family, width)
        if not has_port:
            # nft lists a constant in a form that it cannot read again.
            port += expressions.masked(bytes(2), at + 4)
        elif self.is_tracked:
            port = _tracked(_CT_SOURCE_PORT, _REPLY, at + 4)
        return self._source(family) + others + expressions.meta(_L4PROTO, at) + port


def asked(family: Family, offset: int) -> bytes:
    """Loads the destination that the connection had before DNAT."""
    return _tracked(_CT_DESTINATION[family], _ORIGINAL, offset)


def _has_protocol(protocol: Protocol | None) -> bytes:
    if protocol:
        return expressions.is_protocol(PROTOCOLS[protocol])
    others = (expressions.compare(_NOT_EQUAL, bytes([number])) for number in PROTOCOLS.values())
    return b"".join(expressions.meta(_L4PROTO) + each for each in others)


def _tracked(key: int, direction: int, offset: int) -> bytes:
    return expression("ct", big(1, register(offset)), big(2, key), wire.u8(3, direction))


def _readings(socket: NetlinkSocket, request: Request) -> dict[bytes, Reading]:
    found, parse = {}, wire.parse_attributes
    for message in socket.skim(request, bool):
        oldest_s = time.monotonic() - LIFE_S
        for _, payload in wire.split_attributes(parse(message.payload, 4).get(3, b"")):
            parts = parse(payload)
            # Another program may have added an element without a counter.
            if counter := parse(parts.get(_EXPRESSION, b"")).get(2):
                packets = int.from_bytes(parse(counter).get(2, b""), "big")
                left_s = int.from_bytes(parts.get(_EXPIRATION, b""), "big") / 1000
                found[parse(parts[_KEY])[1]] = Reading(packets, oldest_s + left_s)
    return found


def _counted(key: bytes, grown: Reading, part: str, family: Family) -> Counted:
    width, end = family.octets, len(key) - (4 if part == _BEYOND else 8)
    ends = [Prefix.from_bytes(key[at : at + width], family.bits) for at in range(0, end, width)]
    protocol = _PROTOCOL_NAMES.get(key[end])
    if part == _BEYOND:
        return Counted(ends[0], None, protocol, 0, None, *grown)
    (port,) = struct.unpack_from(">H", key, end + 4)
    return Counted(ends[0], ends[-1], protocol, port, ends[1], *grown)
