"""The places in the chains of `inet weave` where features put their rules.

An anchor stands in the list of a chain like a rule. `ruleset.chains` replaces it by the rules that
the features have for it. So the function of a chain shows its whole order, and this list shows who
comes where.
"""

from __future__ import annotations

import enum


class Anchor(enum.StrEnum):
    """In the order in which a packet meets them. A comment names the features that use one."""

    # Prerouting, in `origins`: each packet must come from a device that fits its source.
    GUARD_FIRST = enum.auto()  # migration
    GUARD_OTHER_DEVICES = enum.auto()  # multicast
    FROM_POD_FIRST = enum.auto()  # multicast
    FROM_TUNNEL_FIRST = enum.auto()  # migration
    FROM_TUNNEL_BEFORE_DROPS = enum.auto()  # egress, node addresses
    FROM_ELSEWHERE_FIRST = enum.auto()  # migration
    # In the chain `fragments` of the feature limits.
    FRAGMENTS_BEFORE_LIMITS = enum.auto()  # multicast
    # Prerouting, in `guards`: the first packet of a connection.
    NEW_FROM_LAST = enum.auto()  # limits

    # Input, in `guards`.
    GUARD_IN_FIRST = enum.auto()  # migration, node addresses
    GUARD_IN_BEFORE_TUNNELS = enum.auto()  # multicast
    GUARD_IN_AFTER_TUNNELS = enum.auto()  # too big
    MESH_IN_FIRST = enum.auto()  # migration

    # Forward, in `guards`.
    GUARD_FWD_FIRST = enum.auto()  # migration
    GUARD_FWD_BEFORE_LEAVING = enum.auto()  # fast path
    # The chain ends here for packets from pods to the uplink.
    GUARD_FWD_LEAVING = enum.auto()  # limits
    # In the chains `leaving` and `few_neighbours` of the feature limits.
    LEAVING_FIRST = enum.auto()  # migration, too big
    FEW_NEIGHBOURS_FIRST = enum.auto()  # egress
    GUARD_FWD_AFTER_LEAVING = enum.auto()  # egress
    GUARD_FWD_LAST = enum.auto()  # fast path

    # Output, in `guards`.
    GUARD_OUT_FIRST = enum.auto()  # multicast
    # In `users`: packets of processes without root.
    FROM_USER = enum.auto()  # multicast
    # Postrouting, in `guards`: the first packet of a connection.
    NEW_OUT_FIRST = enum.auto()  # migration
