"""Tables, chains and rules of any program, as netlink messages (linux/netfilter/nf_tables.h).

libnftables must not read them: it crashes on some objects that a newer nft has written.
"""

from __future__ import annotations

import errno
from dataclasses import dataclass

from weave_netlink import wire
from weave_netlink.nftables import SUBSYSTEM, Code, Kind, big
from weave_netlink.socket import NetlinkSocket
from weave_netlink.wire import Message, Request

FAMILIES = {"": 0, "inet": 1, "ip": 2, "arp": 3, "netdev": 5, "bridge": 7, "ip6": 10}
_FAMILY_NAMES = {number: name for name, number in FAMILIES.items()}
_NFGENMSG_BYTES = 4
_OWNER_FLAG = 2
_DEVICE_NAME = 1
# NFT_OBJECT_COUNTER
COUNTER = 1

# The name of an expression, and its attributes.
Expression = tuple[str, dict[int, bytes]]


@dataclass(frozen=True, slots=True)
class Chain:
    """`hook` is None for a chain that only jumps lead to. `drops`: by its policy."""

    family: str
    table: str
    name: str
    hook: int | None
    priority: int
    drops: bool
    # "": a pattern of names.
    devices: frozenset[str]
    # Its rules, plus the rules and elements of maps that lead to it.
    uses: int

    def __str__(self) -> str:
        return f"{self.family} {self.table} {self.name}"


@dataclass(frozen=True, slots=True)
class Rule:
    """`body` has the expressions. `notes` is the user data, with the comment of nft."""

    chain: str
    handle: int
    body: bytes
    notes: bytes

    @property
    def expressions(self) -> list[Expression]:
        """The expressions in their order."""
        parts = (wire.parse_attributes(each) for _, each in wire.split_attributes(self.body))
        return [(wire.read_text(p[1]), wire.parse_attributes(p.get(2, b""))) for p in parts]

    @property
    def verdict(self) -> tuple[int | None, str]:
        """The code of its plain verdict, if it has one, and the chain that it leads to."""
        for name, parts in self.expressions:
            if name == "immediate" and (verdict := wire.parse_attributes(parts[2]).get(2)):
                fields = wire.parse_attributes(verdict)
                return number(fields[1]), wire.read_text(fields.get(2, b""))
        return None, ""


def request(kind: Kind, family: str, table: str, *parts: bytes, flags: int = 0) -> Request:
    """A request about a table. In a dump, empty names select all families and tables."""
    head = bytes((FAMILIES[family], 0, 0, 0)) + (wire.text(1, table) if table else b"")
    return Request(SUBSYSTEM << 8 | kind, flags, head + b"".join(parts), f"table {family} {table}")


def attributes(message: Message) -> dict[int, bytes]:
    """The attributes of any object."""
    return wire.parse_attributes(message.payload, _NFGENMSG_BYTES)


def number(payload: bytes) -> int:
    """A number in network byte order."""
    return int.from_bytes(payload, "big", signed=True)


def chains(kernel: NetlinkSocket, family: str = "") -> list[Chain]:
    """The chains of all tables. Raises OSError."""
    return list(map(_chain, kernel.dump(request(Kind.GET_CHAIN, family, ""))))


def rules(kernel: NetlinkSocket, family: str, table: str, chain: str = "") -> list[Rule]:
    """The rules of a chain or a whole table. Empty if that is gone. Raises OSError."""
    asked = request(Kind.GET_RULE, family, table, wire.text(2, chain) if chain else b"")
    return [
        Rule(wire.read_text(each[2]), number(each[3]), each.get(4, b""), each.get(7, b""))
        for each in map(attributes, kernel.dump(asked))
    ]


def counters(kernel: NetlinkSocket, family: str, table: str) -> dict[str, int]:
    """The packets of each named counter. Raises OSError."""
    found = map(attributes, kernel.dump(request(Kind.GET_OBJECT, family, table, big(3, COUNTER))))
    return {wire.read_text(each[2]): number(wire.parse_attributes(each[4])[2]) for each in found}


def elements(
    kernel: NetlinkSocket, family: str, table: str, name: str
) -> dict[bytes, tuple[int, int]]:
    """The keys of a set, each with the packets and bytes of its counter, or with zeros.

    Empty if the set is gone. Raises OSError.
    """
    try:
        messages = kernel.dump(request(Kind.GET_ELEMENTS, family, table, wire.text(2, name)))
    except OSError as error:
        if error.errno != errno.ENOENT:
            raise
        return {}
    found = {}
    for message in messages:
        for _, element in wire.split_attributes(attributes(message).get(3, b"")):
            parts = wire.parse_attributes(element)
            counter = wire.parse_attributes(wire.parse_attributes(parts.get(7, b"")).get(2, b""))
            key = wire.parse_attributes(parts[1])[1]
            found[key] = number(counter.get(2, b"")), number(counter.get(1, b""))
    return found


def generation(kernel: NetlinkSocket) -> int:
    """A number that each transaction of any program raises by one. Raises OSError."""
    return number(attributes(kernel.get(request(Kind.GET_GENERATION, "", "")))[1])


def owned_tables(kernel: NetlinkSocket) -> set[tuple[str, str]]:
    """Family and name of the tables that only one process may change. Raises OSError."""
    return {
        (_family(message), wire.read_text(attributes(message)[1]))
        for message in kernel.dump(request(Kind.GET_TABLE, "", ""))
        if number(attributes(message).get(2, b"")) & _OWNER_FLAG
    }


def rule_removal(family: str, table: str, rule: Rule) -> Request:
    """Removes one rule."""
    handle = wire.attribute(3, rule.handle.to_bytes(8, "big"))
    return request(Kind.DELETE_RULE, family, table, wire.text(2, rule.chain), handle)


def table_removal(family: str, table: str) -> list[Request]:
    """Removes a table. It is added first, so this succeeds if there is none."""
    return [request(kind, family, table) for kind in (Kind.NEW_TABLE, Kind.DELETE_TABLE)]


def _family(message: Message) -> str:
    return _FAMILY_NAMES.get(message.payload[0], "?")


def _chain(message: Message) -> Chain:
    found = attributes(message)
    hook = wire.parse_attributes(found.get(4, b""))
    listed = wire.split_attributes(hook.get(4, b""))
    devices = [name if kind == _DEVICE_NAME else b"" for kind, name in listed]
    devices += [hook[3]] if 3 in hook else []
    return Chain(
        _family(message),
        table=wire.read_text(found[1]),
        name=wire.read_text(found[3]),
        hook=number(hook[1]) if hook else None,
        priority=number(hook.get(2, b"")),
        drops=5 in found and number(found[5]) == Code.DROP,
        devices=frozenset(map(wire.read_text, devices)),
        uses=number(found.get(6, b"")),
    )
