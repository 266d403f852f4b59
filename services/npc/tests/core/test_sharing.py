"""Shared parts do not outlive their users for long."""

import weakref

from weave_npc.core.cluster.membership import Membership
from weave_npc.core.facts import Pod, PodKey
from weave_npc.core.sharing import shared


def test_small_cluster_forgets_the_parts_of_deleted_pods():
    membership, parts = Membership(), weakref.WeakSet()
    for number in range(2000):
        pod = Pod(PodKey("jobs", f"job-{number}"))
        parts.add(shared(frozenset({pod.key})))
        membership.put_pod(pod)
        membership.remove_pod(pod.key)

    assert len(parts) < 300
