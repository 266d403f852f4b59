"""Reports at intervals what staged policies would block, with an Event at each of them."""

from __future__ import annotations

import asyncio
import time

from weave_npc.cluster.events import EventWriter, Notice
from weave_npc.flows.drops import Drops
from weave_npc.policies.policies import Policies
from weave_policy.policy import PolicyRef

REASON = "WeavePolicyWouldBlock"
# The first connections of a policy are reported soon.
_LOOK_S = 5.0
# All nodes together make one Event in this time.
_PERIOD_S = 600


async def tell_staged(policies: Policies, drops: Drops, events: EventWriter, node: str) -> None:
    """Checks the counters until it is cancelled."""
    told: dict[PolicyRef, tuple[int, int]] = {}
    while True:
        period = int(time.time()) // _PERIOD_S
        for ref in drops.staged_counts.keys() - policies.staged.keys():
            del drops.staged_counts[ref], drops.latest_staged[ref]
            drops.destinations.pop(ref, None)
            told.pop(ref, None)
        for ref, count in drops.staged_counts.items():
            last_period, last_count = told.get(ref, (0, 0))
            if count > last_count and period > last_period:
                message = (
                    f"node {node}: {count - last_count} new connections would be blocked if "
                    f"staged policies were enforced, the latest: {drops.latest_staged[ref]}"
                )
                about = policies.staged[ref]
                events.tell(Notice(about, REASON, message, str(period), is_warning=False))
                told[ref] = period, count
        await asyncio.sleep(_LOOK_S)
