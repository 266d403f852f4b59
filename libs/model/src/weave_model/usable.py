"""Which addresses pods and nodes can use. All services refuse the same addresses."""

from __future__ import annotations

from weave_model.prefix import Family, Prefix, format_address, parse_address

# That of Weave Net.
DEFAULT_RANGE = Prefix.parse("10.32.0.0/12")
# Pods never get the first and the last address, so a smaller range would be useless.
MIN_RANGE_ADDRESSES = 4

# Special-purpose blocks of RFC 6890 that the kernel or the network treats in a special way.
_UNUSABLE = tuple(
    (Prefix.parse(text), what)
    for text, what in (
        ("0.0.0.0/8", "addresses that mean this host"),
        ("127.0.0.0/8", "loopback addresses"),
        ("169.254.0.0/16", "link-local addresses"),
        ("224.0.0.0/4", "multicast addresses"),
        ("240.0.0.0/4", "reserved addresses"),
        ("::/8", "loopback and other special addresses"),
        ("fe80::/10", "link-local addresses"),
        ("ff00::/8", "multicast addresses"),
    )
)


def parse_range(text: str) -> Prefix:
    """Reads an address range for pods. Raises ValueError for a range that pods cannot use."""
    prefix = Prefix.parse(text)
    if prefix.size < MIN_RANGE_ADDRESSES:
        raise ValueError(
            f"{prefix} has {prefix.size} addresses, at least {MIN_RANGE_ADDRESSES} are needed"
        )
    for block, what in _UNUSABLE:
        if block.overlaps(prefix):
            raise ValueError(f"pods cannot use {prefix}: {block} holds {what}")
    return prefix


def parse_node_address(text: str) -> tuple[Family, int]:
    """Reads an address where other nodes can reach this one. Raises ValueError."""
    family, address = parse_address(text)
    if what := unusable(family, address):
        raise ValueError(f"no other node can reach {format_address(family, address)}: {what}")
    return family, address


def unusable(family: Family, address: int) -> str:
    """Why this cannot be the address of another host. Empty: it can."""
    for block, what in _UNUSABLE:
        if block.family is family and block.contains_address(address):
            return f"{block} holds {what}"
    return ""
