"""Tells `LostPolicies` which ClusterNetworkPolicies the cluster has."""

from __future__ import annotations

import asyncio

from weave_kubernetes.lost_policies import LostPolicies
from weave_npc.policies.cluster_policies import ClusterPolicies
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

# No watch tells that the user has removed the annotation.
_LOOK_S = 30.0
# The policies of a CRD go one by one, and the report should not name only the last.
_GATHER_S = 1.0


async def report_losses(policies: ClusterPolicies, lost: LostPolicies) -> None:
    """Looks after each change, until it is cancelled."""
    check = Retried("find out whether ClusterNetworkPolicies were lost")
    while True:
        policies.has_news.clear()
        with check.attempt():
            await lost.look(dict(policies.uids))
        if lost.problems or check.failure:
            await is_set_within(policies.has_news, check.retry_s or _LOOK_S)
        else:
            await policies.has_news.wait()
        await asyncio.sleep(_GATHER_S)
