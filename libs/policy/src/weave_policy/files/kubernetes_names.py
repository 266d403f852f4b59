"""The API server's rules for names and labels. Each check raises ValueError."""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache

_DNS_LABEL = r"[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_SUBDOMAIN = re.compile(rf"(?=.{{,253}}$){_DNS_LABEL}(\.{_DNS_LABEL})*")
_WORD = re.compile(r"[A-Za-z0-9]([-\w.]{,61}[A-Za-z0-9])?", re.ASCII)
_WORD_RULE = "up to 63 letters, digits, '-', '_' and '.', with a letter or digit at both ends"
_PORT_NAME = re.compile(r"(?=.{,15}$)(?=.*[a-z])[a-z0-9]+(-[a-z0-9]+)*")


def check_name(name: str) -> None:
    """The name of an object."""
    if not _SUBDOMAIN.fullmatch(name):
        raise ValueError(f"the name {name!r:.80} is not a DNS name in lower case")


@lru_cache(256)
def check_key(key: str) -> None:
    """The key of a label or annotation."""
    prefix, slash, name = key.rpartition("/")
    if not _WORD.fullmatch(name) or (slash and not _SUBDOMAIN.fullmatch(prefix)):
        raise ValueError(f"the key {key!r:.80} needs {_WORD_RULE}, after an optional domain and /")


def check_text(key: str, value: object) -> None:
    """YAML reads `on` and `1.0` as other types."""
    if not isinstance(value, str):
        raise ValueError(f"the value of {key!r:.80} is read as {value!r:.80}: put it in quotes")  # noqa: TRY004


def check_labels(labels: Mapping[str, object]) -> None:
    """Keys and values."""
    for key, value in labels.items():
        check_key(key)
        check_text(key, value)
        if "*" in str(value):
            raise ValueError(f"label {key!r}: there are no wildcards; use the operator Exists")
        if value and not _WORD.fullmatch(str(value)):
            raise ValueError(f"label {key!r}: the value {value!r:.80} needs {_WORD_RULE}")


def check_port_name(name: str) -> None:
    """A port that is given as text."""
    if name.isdigit():
        raise ValueError(f"port {name!r:.80} is read as a name: remove the quotes")
    if ends := re.fullmatch(r"(\d{1,5}) ?[-:] ?(\d{1,5})", name):
        raise ValueError(f"for a range use endPort: `port: {ends[1]}` and `endPort: {ends[2]}`")
    if not _PORT_NAME.fullmatch(name):
        rule = "up to 15 lower-case letters, digits and single hyphens"
        raise ValueError(f"port {name!r:.80} is neither a number nor a name of {rule}")
