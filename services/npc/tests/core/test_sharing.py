"""Shared parts do not outlive their users for long."""

import weakref

from weave_npc.core.cluster.world import World
from weave_policy.facts import Pod, PodKey
from weave_policy.sharing import shared


def test_small_cluster_forgets_the_parts_of_deleted_pods():
    world, parts = World(), weakref.WeakSet()
    for number in range(2000):
        pod = Pod(PodKey("jobs", f"job-{number}"))
        parts.add(shared(frozenset({pod.key})))
        world.put_pod(pod)
        world.remove_pod(pod.key)

    assert len(parts) < 300
