"""Reads the addresses in a DNS answer (RFC 1035).

The pod waits meanwhile, and dnspython needs more than ten times as long. The work grows only with
the length of the message. A test compares both.
"""

from __future__ import annotations

import re
import struct
from contextlib import suppress
from typing import NamedTuple

from weave_model.prefix import Prefix

_HEADER = struct.Struct(">2xHHH4x")
_QUESTION = struct.Struct(">HH")
_RECORD = struct.Struct(">HHiH")
# The flag of a response, the opcode and the response code.
_KIND_BITS, _GOOD_ANSWER = 0xF80F, 0x8000
_A, _CNAME, _AAAA, _ANY, _INTERNET = 1, 5, 28, 255, 1
_OCTETS = {_A: 4, _AAAA: 16}
_POINTER = 0xC0
_NAME_BYTES, _LABEL_BYTES = 255, 63
# Labels and pointers of one name.
_MOST_STEPS = 255
_MOST_ALIASES = 16
# A label may contain any byte, also a dot. Such a name must not look like another one.
_PLAIN_LABEL = re.compile(rb"[a-z0-9_-]+")
_MOST_TTL_S = 86_400


class Answer(NamedTuple):
    """The name of the question in lower case, and the TTL of each of its addresses."""

    name: str
    ttls_s: dict[Prefix, int]
    # The targets of its CNAMEs, in their order, as far as they are host names.
    targets: tuple[str, ...] = ()


def read_answer(message: bytes) -> Answer | None:
    """The addresses at the end of the chain of CNAMEs that begins at the question.

    None: it has none, or it is not a successful answer. Other records do not count.
    """
    with suppress(ValueError, IndexError, struct.error):
        return _answer(message)
    return None


def read_question(start: bytes) -> tuple[str, bool] | None:
    """The name at the start of a question, and whether it is whole. None: it is no host name."""
    end = 0
    while end < len(start) and start[end] and end + start[end] < len(start):
        end += 1 + start[end]
    with suppress(ValueError):
        return _text(start[:end].lower()), start[end : end + 1] == b"\0"
    return None


def _answer(message: bytes) -> Answer | None:
    flags, questions, count = _HEADER.unpack_from(message)
    if flags & _KIND_BITS != _GOOD_ANSWER or questions != 1:
        return None
    names = _Names(message)
    question, offset = names.at(_HEADER.size)
    asked, asked_class = _QUESTION.unpack_from(message, offset)
    if asked_class != _INTERNET:
        return None
    offset += _QUESTION.size
    aliases: dict[bytes, tuple[bytes, int]] = {}
    addresses: list[tuple[bytes, bytes, int]] = []
    for _ in range(count):
        owner, offset = names.at(offset)
        kind, record_class, ttl_s, length = _RECORD.unpack_from(message, offset)
        start = offset + _RECORD.size
        offset = start + length
        if offset > len(message):
            return None
        if record_class != _INTERNET:
            continue
        if kind == _CNAME:
            aliases.setdefault(owner, (names.at(start)[0], ttl_s))
        elif _OCTETS.get(kind) == length and asked in (kind, _ANY):
            addresses.append((owner, message[start:offset], ttl_s))
    chain, most_s = _chain(question, aliases)
    ttls_s = {
        Prefix.from_bytes(data, len(data) * 8): max(0, min(ttl_s, most_s))
        for owner, data, ttl_s in addresses
        if owner == chain[-1]
    }
    targets = []
    for target in chain[1:]:
        with suppress(ValueError):
            targets.append(_text(target))
    return Answer(_text(question), ttls_s, tuple(targets)) if ttls_s else None


def _chain(name: bytes, aliases: dict[bytes, tuple[bytes, int]]) -> tuple[list[bytes], int]:
    """All names from this one on, and the shortest TTL on the way."""
    chain, most_s = [name], _MOST_TTL_S
    for _ in range(_MOST_ALIASES + 1):
        if name not in aliases:
            return chain, most_s
        name, ttl_s = aliases[name]
        chain.append(name)
        most_s = min(most_s, ttl_s)
    raise ValueError("too many CNAMEs")


class _Names:
    """The names of one message, in lower case and without compression. Each is read once."""

    def __init__(self, message: bytes) -> None:
        self._message = message
        self._known: dict[int, tuple[bytes, int]] = {}

    def at(self, offset: int, steps: int = 0) -> tuple[bytes, int]:
        """The name, and the offset after it."""
        if (found := self._known.get(offset)) is not None:
            return found
        length = self._message[offset]
        if steps > _MOST_STEPS or _LABEL_BYTES < length < _POINTER:
            raise ValueError("not a name")
        if length >= _POINTER:
            target = (length - _POINTER) << 8 | self._message[offset + 1]
            found = self.at(target, steps + 1)[0], offset + 2
        elif length:
            rest, end = self.at(offset + 1 + length, steps + 1)
            found = self._message[offset : offset + 1 + length].lower() + rest, end
        else:
            found = b"", offset + 1
        if len(found[0]) >= _NAME_BYTES:
            raise ValueError("too long a name")
        self._known[offset] = found
        return found


def _text(name: bytes) -> str:
    labels = []
    while name:
        label, name = name[1 : 1 + name[0]], name[1 + name[0] :]
        if not _PLAIN_LABEL.fullmatch(label):
            raise ValueError("not a host name")
        labels.append(label.decode())
    if not labels:
        raise ValueError("the root has no address")
    return ".".join(labels)
