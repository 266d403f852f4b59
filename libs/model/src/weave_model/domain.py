"""Domain names as people type them."""

from __future__ import annotations

import re

_LABEL = "[a-z0-9_][-a-z0-9_]{0,62}"
# A last label of digits belongs to a mistyped address.
_NAME = re.compile(rf"({_LABEL}\.)+(?![0-9]+$){_LABEL}")
# RFC 1035, 2.3.4, without the length octets at both ends.
_MAX_LENGTH = 253


def as_domain(word: str) -> str:
    """The name in lower case, without a final dot. Empty: it is no name of two or more labels."""
    name = word.lower().removesuffix(".")
    return name if word.isascii() and len(name) <= _MAX_LENGTH and _NAME.fullmatch(name) else ""
