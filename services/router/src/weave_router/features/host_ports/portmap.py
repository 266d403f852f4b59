"""Reads and removes the DNAT rules that the CNI plugin portmap has in nftables.

With iptables-nft, each container has a chain whose name is a hash. With nft, the rules of all
containers share two chains, and have the container in their comment. A saved ruleset may bring the
first kind back with the expressions of the second.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from weave_model.attachment import AttachmentKey
from weave_model.host_ports import PROTOCOLS, Forward
from weave_model.prefix import address_text
from weave_netlink import wire
from weave_netlink.transactions import TransactionSocket
from weave_router.kernel.firewall import objects
from weave_router.kernel.firewall.objects import Rule, number

_NAT, _ENTRY, _OF_CONTAINER, _NAME_LENGTH = "nat", "CNI-HOSTPORT-DNAT", "CNI-DN-", 28
_OWN_TABLE = "cni_hostport"
_ADDRESS_BYTES = {"ip": 4, "ip6": 16}
# By base, offset and length of a payload expression.
_FIELDS: dict[tuple[int, ...], str] = {
    (1, 9, 1): "protocol",
    (1, 6, 1): "protocol",
    (1, 16, 4): "host",
    (1, 24, 16): "host",
    (2, 2, 2): "host_port",
}
_META_L4PROTO = 16
# The place of the destination port in struct xt_tcp, xt_udp and xt_sctp_info.
_PORT_AT = {"tcp": 4, "udp": 4, "sctp": 0}
# The first address and port of struct nf_nat_range.
_RANGE = struct.Struct("4x16s16x2s")
_OF_ANY_JUMP = {"protocol", "host_port", "multiport", "lookup", "fib", "comment", "counter"}


@dataclass(frozen=True, slots=True)
class Mapping:
    """One DNAT rule. `has_conditions`: an operator has limited the packets that get there."""

    family: str
    table: str
    rule: Rule
    forward: Forward
    has_conditions: bool
    # The rules that lead to it. Their comment has the container, unless nft has saved them.
    jumps: tuple[Rule, ...] = ()

    def is_of(self, key: AttachmentKey) -> bool:
        """Whether portmap has written it for this attachment."""
        if self.table == _OWN_TABLE:
            return key.container_id.encode() in self.rule.notes
        # Behind Multus, portmap hashes the name of another network.
        if any(f'id: "{key.container_id}"'.encode() in r.body + r.notes for r in self.jumps):
            return True
        digest = hashlib.sha512(f"{key.network}{key.container_id}".encode()).hexdigest()
        return self.rule.chain == f"{_OF_CONTAINER}{digest}"[:_NAME_LENGTH]


def is_its_chain(table: str, chain: str) -> bool:
    """Whether a new rule there can put a mapping in force."""
    return table == _OWN_TABLE or (table == _NAT and chain.startswith((_ENTRY, _OF_CONTAINER)))


def mappings() -> list[Mapping]:
    """Those of all networks. Raises OSError."""
    found: list[Mapping] = []
    with TransactionSocket() as kernel:
        for family in _ADDRESS_BYTES:
            jumps = objects.rules(kernel, family, _NAT, _ENTRY)
            for chain in {jump.verdict[1] for jump in jumps}:
                if chain.startswith(_OF_CONTAINER):
                    rules = objects.rules(kernel, family, _NAT, chain)
                    rules += [jump for jump in jumps if jump.verdict[1] == chain]
                    found += _mappings(family, _NAT, rules)
            found += _mappings(family, _OWN_TABLE, objects.rules(kernel, family, _OWN_TABLE))
    return found


def remove(stale: Iterable[Mapping]) -> None:
    """Removes these rules. Their chains stay for portmap's DEL. Raises OSError."""
    with TransactionSocket() as kernel:
        kernel.commit([objects.rule_removal(each.family, each.table, each.rule) for each in stale])


def forward_of(family: str, *rules: Rule) -> Forward | None:
    """The port that these rules translate together, if any. A later one overrides an earlier."""
    fields = {name: value for rule in rules for name, value in _fields(rule).items()}
    protocol = PROTOCOLS.get(int.from_bytes(fields.get("protocol", b"")))
    if not protocol or not all(map(fields.get, ("host_port", "address", "port"))):
        return None
    size = _ADDRESS_BYTES[family]
    return Forward(
        protocol,
        address_text(fields.get("host") or bytes(size)),
        int.from_bytes(fields["host_port"]),
        address_text(fields["address"][:size]),
        int.from_bytes(fields["port"]),
    )


def _mappings(family: str, table: str, rules: list[Rule]) -> Iterator[Mapping]:
    jumps = tuple(r for r in rules if r.verdict[1] and not r.chain.startswith(_OF_CONTAINER))
    has_conditions = any(_fields(jump).keys() - _OF_ANY_JUMP for jump in jumps)
    for rule in rules:
        if forward := forward_of(family, rule):
            yield Mapping(family, table, rule, forward, has_conditions, jumps)


def _fields(rule: Rule) -> dict[str, bytes]:
    """What a rule compares and sets. Any other expression is there with its name."""
    found: dict[str, bytes] = {}
    registers: dict[bytes | None, bytes] = {}
    loaded = ""
    for kind, parts in rule.expressions:
        name = wire.read_text(parts[1]) if kind in ("match", "target") else kind
        if name == "cmp":
            found["unequal" if number(parts[2]) else loaded] = wire.parse_attributes(parts[3])[1]
        elif name == "immediate":
            registers[parts[1]] = wire.parse_attributes(parts[2]).get(1, b"")
        elif name == "nat":
            found["address"], found["port"] = (registers.get(parts.get(n), b"") for n in (3, 5))
        elif name == "DNAT" and number(parts[2]):
            found["address"], found["port"] = _RANGE.unpack_from(parts[3])
        elif name in _PORT_AT:
            found["host_port"] = struct.unpack_from("=H", parts[3], _PORT_AT[name])[0].to_bytes(2)
        else:
            loaded = _loaded(name, parts)
            found[loaded] = b""
    return found


def _loaded(name: str, parts: dict[int, bytes]) -> str:
    if name == "payload":
        return _FIELDS.get(tuple(number(parts[n]) for n in (2, 3, 4)), name)
    return "protocol" if name == "meta" and number(parts[2]) == _META_L4PROTO else name
