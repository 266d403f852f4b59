"""The nftables table for published ports."""

from __future__ import annotations

from collections.abc import Collection

from weave_model.host_ports import Forward, chains

NAME = "weave-ports"
TABLE = f"inet {NAME}"
# Before podman's rules for a second network, whose answers may take our default route.
_PRIORITY = -101


def commands(forwards: Collection[Forward]) -> str:
    """One transaction that replaces the table. Without ports there is no table."""
    removal = f"add table {TABLE}\ndelete table {TABLE}\n"
    if not forwards:
        return removal
    body = "".join(
        f"chain {name} {{ {hook} {'; '.join(rules)}; }}\n"
        for name, rules, hook in chains(forwards, _PRIORITY)
    )
    return f"{removal}table {TABLE} {{\n{body}}}\n"
