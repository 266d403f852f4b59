"""The addresses of multicast groups, and which of them the overlay carries."""

from __future__ import annotations

from weave_model.prefix import Family, Prefix

RANGES = {Family.IPV4: Prefix.parse("224.0.0.0/4"), Family.IPV6: Prefix.parse("ff00::/8")}
# Each pod with an IPv4 address is a member of these.
BROADCASTS = (Prefix.parse("224.0.0.1"), Prefix.parse("255.255.255.255"))
# RFC 4291 section 2.7.
_LINK_SCOPE = 2
# Each IPv6 stack joins these for neighbour discovery (RFC 4291 section 2.8), and answers an echo.
_OF_KERNEL = (Prefix.parse("ff02::/126"), Prefix.parse("ff02::1:ff00:0/104"))


def is_group(address: Prefix) -> bool:
    """Whether it is one multicast or broadcast address."""
    return address.is_host and (address in BROADCASTS or RANGES[address.family].contains(address))


def is_carried(address: Prefix) -> bool:
    """Whether it is a group on which the programs of several pods can meet."""
    if address.family is Family.IPV4:
        return is_group(address)
    is_of_kernel = any(each.contains(address) for each in _OF_KERNEL)
    return is_group(address) and _scope(address) >= _LINK_SCOPE and not is_of_kernel


def is_link_local(group: Prefix) -> bool:
    """Whether it is an IPv6 group with the scope of a link, such as ff02::fb."""
    return group.family is Family.IPV6 and _scope(group) == _LINK_SCOPE


def _scope(group: Prefix) -> int:
    return group.to_bytes()[1] & 0xF
