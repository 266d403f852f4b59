"""Messages of nf_tables: linux/netfilter/nf_tables.h.

The header has an enum with the attribute numbers of each object, such as `nft_chain_attributes`.

Expressions have the same form as in the kernel's lists. So a rule that is read back equals the rule
that was sent.
"""

from __future__ import annotations

import enum
import struct
from collections.abc import Iterable, Sequence
from itertools import starmap
from typing import NamedTuple

from weave_netlink import wire
from weave_netlink.wire import Request

SUBSYSTEM = 10
# struct nfgenmsg: family, version, resource in network byte order.
_INET = b"\x01\0\0\0"
BATCH_BEGIN = Request(0x10, 0, struct.pack(">BBH", 0, 0, SUBSYSTEM), "transaction")
BATCH_END = Request(0x11, 0, struct.pack(">BBH", 0, 0, SUBSYSTEM), "transaction")
# The elements of a message are in one attribute, whose length has 16 bits.
_ELEMENTS_BYTES = 0xFFFF - wire.ATTRIBUTE.size


class Kind(enum.IntEnum):
    """Message types."""

    NEW_TABLE = 0
    GET_TABLE = 1
    DELETE_TABLE = 2
    NEW_CHAIN = 3
    GET_CHAIN = 4
    DELETE_CHAIN = 5
    NEW_RULE = 6
    GET_RULE = 7
    DELETE_RULE = 8
    NEW_SET = 9
    GET_SET = 10
    DELETE_SET = 11
    NEW_ELEMENTS = 12
    GET_ELEMENTS = 13
    DELETE_ELEMENTS = 14
    GET_GENERATION = 16
    NEW_OBJECT = 18
    GET_OBJECT = 19
    DELETE_OBJECT = 20


class Code(enum.IntEnum):
    """What a verdict does."""

    DROP = 0
    ACCEPT = 1
    JUMP = -3
    GOTO = -4
    RETURN = -5


class Type(enum.IntEnum):
    """Data types of keys, as nft numbers them."""

    INTEGER = 4
    IPV4 = 7
    IPV6 = 8
    PROTOCOL = 12
    PORT = 13
    MARK = 19


class Raw(NamedTuple):
    """Bytes of the transport header as a field of a key. The length is a multiple of four."""

    start: int
    length: int


class SetFlag(enum.IntFlag):
    """Flags of a set."""

    INTERVAL = 0x4
    MAP = 0x8
    TIMEOUT = 0x10
    DYNAMIC = 0x20


_VERDICT_TYPE = 0xFFFFFF00
_WIDTH = {Type.IPV4: 4, Type.IPV6: 16, Type.PROTOCOL: 4, Type.PORT: 4, Type.MARK: 4}
_COUNTER = 1
# nft's numbers of two kinds of expressions, and of the transport header.
_PAYLOAD, _CONCATENATION, _TRANSPORT = 7, 13, 3
_ENDS_INTERVAL = wire.attribute(3, (1).to_bytes(4, "big"))


def big(kind: int, value: int) -> bytes:
    """A 32-bit attribute in network byte order, as all numbers here are."""
    return wire.attribute(kind, (value & 0xFFFFFFFF).to_bytes(4, "big"))


def nest(kind: int, *attributes: bytes) -> bytes:
    """An attribute that contains attributes. The kernel lists it without the flag for that."""
    return wire.attribute(kind, b"".join(attributes))


def register(offset: int) -> int:
    """The kernel's number of the register that begins `offset` bytes after the first.

    Registers of 16 bytes have the numbers 1 to 4, and those of 4 bytes have numbers from 8.
    """
    return 1 + offset // 16 if offset % 16 == 0 else 8 + offset // 4


def expression(name: str, *attributes: bytes) -> bytes:
    """One expression of a rule."""
    return nest(1, wire.text(1, name), nest(2, *attributes))


def verdict(code: Code, chain: str = "") -> bytes:
    """A verdict as data of an element or of an expression."""
    return nest(2, big(1, code), *([wire.text(2, chain)] if chain else []))


def decide(code: Code, chain: str = "") -> bytes:
    """The expression that ends a rule."""
    return expression("immediate", big(1, 0), nest(2, verdict(code, chain)))


def notes(comment: str) -> bytes:
    """The user data of a rule with this comment, as nft writes it. Empty without a comment."""
    text = comment.encode() + b"\0"
    return bytes((0, len(text))) + text if comment else b""


def _typeof(key: Sequence[Raw]) -> bytes:
    """The user data of a set with this key. Without it, nft cannot load what it has listed."""

    def entry(kind: int, value: bytes | int) -> bytes:
        data = struct.pack("=I", value) if isinstance(value, int) else value
        return bytes((kind, len(data))) + data

    def described(kind: int, parts: Iterable[bytes | int]) -> bytes:
        return entry(0, kind) + entry(1, b"".join(starmap(entry, enumerate(parts))))

    fields = (described(_PAYLOAD, (0, 0, _TRANSPORT, 8 * at, 8 * length)) for at, length in key)
    return entry(0, 0) + entry(3, described(_CONCATENATION, fields))


class Messages:
    """Requests about one table of family inet."""

    def __init__(self, table: str) -> None:
        self.name = table
        self._table = wire.text(1, table)
        self._set_ids = 0

    def table(self) -> Request:
        """Creates the table. An existing one stays as it is."""
        return self._request(Kind.NEW_TABLE, wire.NLM_F_CREATE, "table", big(2, 0))

    def delete_table(self) -> Request:
        """Removes the table and everything in it."""
        return self._request(Kind.DELETE_TABLE, 0, "table")

    def chain(self, name: str, hook: tuple[int, int] | None = None) -> Request:
        """Creates a chain. `hook`: number and priority of a filter hook. Its policy is accept."""
        parts = [wire.text(3, name)]
        if hook is not None:
            number, priority = hook
            parts += [nest(4, big(1, number), big(2, priority)), big(5, 1), wire.text(7, "filter")]
        return self._request(Kind.NEW_CHAIN, wire.NLM_F_CREATE, f"chain {name}", *parts)

    def delete_chain(self, name: str) -> Request:
        """Removes a chain. It must have no rules, and no rule or map may lead to it."""
        return self._request(Kind.DELETE_CHAIN, 0, f"chain {name}", wire.text(3, name))

    def rule(self, chain: str, expressions: bytes, comment: str = "") -> Request:
        """Appends a rule."""
        flags = wire.NLM_F_CREATE | wire.NLM_F_APPEND
        parts = [wire.text(2, chain), wire.attribute(4, expressions)]
        if comment:
            parts.append(wire.attribute(7, notes(comment)))
        return self._request(Kind.NEW_RULE, flags, f"rule of chain {chain}", *parts)

    def flush_chain(self, chain: str) -> Request:
        """Removes all rules of a chain."""
        return self._request(Kind.DELETE_RULE, 0, f"rules of chain {chain}", wire.text(2, chain))

    def counter(self, name: str) -> Request:
        """Creates a named counter."""
        data = nest(4, wire.attribute(1, bytes(8)), wire.attribute(2, bytes(8)))
        parts = wire.text(2, name), big(3, _COUNTER), data
        return self._request(Kind.NEW_OBJECT, wire.NLM_F_CREATE, f"counter {name}", *parts)

    def delete_counter(self, name: str) -> Request:
        """Removes a named counter."""
        parts = wire.text(2, name), big(3, _COUNTER)
        return self._request(Kind.DELETE_OBJECT, 0, f"counter {name}", *parts)

    def set(
        self,
        name: str,
        key: Sequence[Type] | Sequence[Raw],
        flags: SetFlag | None = None,
        *,
        size: int = 0,
        timeout_s: int = 0,
        sweep_s: int = 0,
    ) -> Request:
        """Creates a set. Its key has these fields. With the flag MAP its elements have verdicts.

        The kernel frees expired elements every second, or every `sweep_s`.
        """
        flags = flags or SetFlag(0)
        self._set_ids += 1
        kind = width = 0
        for field in key:
            kind = kind << 6 | (Type.INTEGER if isinstance(field, Raw) else field)
            width += field.length if isinstance(field, Raw) else _WIDTH[field]
        if list(key) == [Type.PORT]:
            # Only the fields of a concatenation are padded.
            width = 2
        parts = [wire.text(2, name), big(3, flags), big(4, kind), big(5, width)]
        if raw := [field for field in key if isinstance(field, Raw)]:
            parts.append(wire.attribute(13, _typeof(raw)))
        if flags & SetFlag.MAP:
            parts += [big(6, _VERDICT_TYPE), big(7, 16)]
        if size:
            parts.append(nest(9, big(1, size)))
        parts.append(big(10, self._set_ids))
        if timeout_s:
            parts.append(wire.attribute(11, (timeout_s * 1000).to_bytes(8, "big")))
        if sweep_s:
            parts.append(big(12, sweep_s * 1000))
        return self._request(Kind.NEW_SET, wire.NLM_F_CREATE, f"set {name}", *parts)

    def delete_set(self, name: str) -> Request:
        """Removes a set. No rule may use it."""
        return self._request(Kind.DELETE_SET, 0, f"set {name}", wire.text(2, name))

    def flush_set(self, name: str) -> Request:
        """Removes all elements of a set."""
        return self._request(Kind.DELETE_ELEMENTS, 0, f"elements of {name}", wire.text(2, name))

    def add_elements(self, name: str, elements: Iterable[bytes]) -> list[Request]:
        """Adds elements that `element` returned."""
        return self._elements(Kind.NEW_ELEMENTS, wire.NLM_F_CREATE, name, elements)

    def delete_elements(self, name: str, elements: Iterable[bytes]) -> list[Request]:
        """Removes elements. Each of them must exist."""
        return self._elements(Kind.DELETE_ELEMENTS, 0, name, elements)

    def dump(self, kind: Kind, *parts: bytes) -> Request:
        """All objects of a kind, perhaps also those of other tables."""
        return self._request(kind, 0, kind.name, *parts)

    def dump_elements(self, name: str) -> Request:
        """All elements of a set."""
        return self.dump(Kind.GET_ELEMENTS, wire.text(2, name))

    def _elements(
        self, kind: Kind, flags: int, name: str, elements: Iterable[bytes]
    ) -> list[Request]:
        listed = list(elements)
        count = _ELEMENTS_BYTES // max(map(len, listed), default=1)
        return [
            self._request(
                kind,
                flags,
                f"elements of set {name}",
                wire.text(2, name),
                nest(3, *listed[start : start + count]),
            )
            for start in range(0, len(listed), count)
        ]

    def _request(self, kind: Kind, flags: int, subject: str, *parts: bytes) -> Request:
        payload = _INET + self._table + b"".join(parts)
        return Request(SUBSYSTEM << 8 | kind, flags, payload, f"{subject} in {self.name}")


def element(
    key: bytes, data: bytes = b"", *, ends_interval: bool = False, comment: str = ""
) -> bytes:
    """An element with a key of packed fields. `data` is the verdict of a map."""
    parts = wire.attribute(1, wire.attribute(1, key))
    if data:
        parts += nest(2, data)
    if ends_interval:
        parts += _ENDS_INTERVAL
    if comment:
        parts += wire.attribute(6, notes(comment))
    return wire.attribute(1, parts)
