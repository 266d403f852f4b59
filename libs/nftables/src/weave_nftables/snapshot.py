"""Reads a table back, for an owner that replaces it as a whole."""

from __future__ import annotations

import errno

from weave_netlink.nftables import Kind, Messages
from weave_netlink.socket import NetlinkError, NetlinkSocket


def snapshot(kernel: NetlinkSocket, table: Messages, *kinds: Kind) -> list[bytes]:
    """The table and its objects of these kinds, with their handles. So a copy from a saved ruleset
    differs from its original. Empty: there is no such table. Raises OSError."""
    try:
        found = [kernel.get(table.dump(Kind.GET_TABLE))]
        for kind in kinds:
            found += kernel.dump(table.dump(kind))
    except NetlinkError as error:
        if error.errno == errno.ENOENT:
            return []
        raise
    # The header has the generation of the whole ruleset.
    bodies, name = (each.payload[4:] for each in found), table.dump(Kind.GET_TABLE).payload[4:]
    # The kernel lists the chains of all tables.
    return [each for each in bodies if each.startswith(name)]
