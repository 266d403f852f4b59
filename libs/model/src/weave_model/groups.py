"""The addresses of multicast groups, and which of them the overlay carries."""

from __future__ import annotations

from weave_model.prefix import Family, Prefix

RANGES = {Family.IPV4: Prefix.parse("224.0.0.0/4"), Family.IPV6: Prefix.parse("ff00::/8")}
# Each pod with an IPv4 address is a member of these.
BROADCASTS = (Prefix.parse("224.0.0.1"), Prefix.parse("255.255.255.255"))
# RFC 4291 section 2.7.
_LINK_SCOPE = 2


def is_group(address: Prefix) -> bool:
    """Whether it is one multicast or broadcast address."""
    return address.is_host and (address in BROADCASTS or RANGES[address.family].contains(address))


def is_carried(address: Prefix) -> bool:
    """Whether it is a group, but no link-local one of IPv6: the guard drops link-local sources."""
    is_wide = address.family is Family.IPV4 or address.to_bytes()[1] & 0xF > _LINK_SCOPE
    return is_group(address) and is_wide
