"""Reads the protocol and port of a connection that the user asks about."""

from __future__ import annotations

from weave_cli.console.failure import Unusable

_PROTOCOLS = ("TCP", "UDP", "SCTP")


def parse(text: str) -> tuple[str, int]:
    """`5432`, `5432/UDP`, or nothing for ICMP, which has neither. Raises Unusable."""
    if not text:
        return "", 0
    number, _, protocol = text.partition("/")
    protocol = protocol.upper() or _PROTOCOLS[0]
    if not is_port(number) or protocol not in _PROTOCOLS:
        raise Unusable(
            f"{text!r} is not a port: use a number, or a number with /TCP, /UDP or /SCTP"
        )
    return protocol, int(number)


def is_port(text: str) -> bool:
    """Whether the text is a number from 1 to 65535."""
    return text.isascii() and text.isdecimal() and 0 < int(text) < 1 << 16
