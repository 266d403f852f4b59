"""Addresses as text, the form that Docker, podman, DNS and nft use."""

from __future__ import annotations

from ipaddress import ip_address

# The router's, by family. They are the same on all hosts.
GATEWAYS = {4: "169.254.1.1", 6: "fe80::1"}
NAME_SERVER = GATEWAYS[4]


def family(text: str) -> int:
    """4 or 6, for an address or a prefix."""
    return 6 if ":" in text else 4


def bare(text: str) -> str:
    """The canonical address without a prefix length. Raises ValueError."""
    if "%" in text:
        raise ValueError(f"{text!r} has a zone; give the address alone")
    return str(ip_address(text.partition("/")[0]))


def single(text: str) -> str:
    """The address with /32 or /128. Raises ValueError."""
    return f"{bare(text)}/{32 if family(text) == 4 else 128}"
