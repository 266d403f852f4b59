"""Which pods a switch may evict, and when their workloads have recovered. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from weave_cli.migration.objects import is_ready
from weave_kubernetes.answers import Object
from weave_kubernetes.objects import names

_SOME = 10
# On the pods of our own network tests.
_TEST_LABEL = "weave-net.io/check"


def refusals(pods: Sequence[Object], *, force: bool, deletes_data: bool) -> Iterator[str]:
    """Why these pods cannot all be evicted. The rules are those of `kubectl drain`."""
    pods = [pod for pod in pods if not is_ending(pod) and not _is_test(pod)]
    if static := list(filter(_is_static, pods)):
        yield (
            f"only the kubelet can create these static pods again: {names(static, _SOME)}. "
            "Move their manifests out of its folder, and back"
        )
    if not force and (bare := [pod for pod in pods if not _owner(pod) and not _is_static(pod)]):
        yield (
            f"no controller would create these pods again: {names(bare, _SOME)}. "
            "Replace them yourself, or give --force"
        )
    if not deletes_data and (keeping := list(filter(_has_empty_dir, pods))):
        yield (
            f"these pods would lose the data of an emptyDir: {names(keeping, _SOME)}. "
            "--delete-emptydir-data allows that"
        )


class Before(NamedTuple):
    """The pods of a controller before the evictions."""

    pods: int
    unready: int


def allowances(evicted: Sequence[Object], pods: Sequence[Object]) -> dict[str, Before]:
    """For each controller of the evicted pods, how many of `pods` it has before."""
    living, unready = (Counter(map(_owner, filter(each, pods))) for each in (_lives, _is_unready))
    return {owner: Before(living[owner], unready[owner]) for owner in map(_owner, evicted) if owner}


def namespaces(allowed: Mapping[str, Before]) -> list[str]:
    """Those of the controllers."""
    return sorted({owner.partition("/")[0] for owner in allowed})


def lagging(allowed: Mapping[str, Before], pods: Iterable[Object]) -> list[Object]:
    """The pods that are not ready, of controllers that have more of them than before."""
    unready = [pod for pod in pods if _owner(pod) in allowed and _is_unready(pod)]
    counts = Counter(map(_owner, unready))
    return [pod for pod in unready if counts[_owner(pod)] > allowed[_owner(pod)].unready]


def shortfalls(allowed: Mapping[str, Before], pods: Iterable[Object]) -> dict[str, int]:
    """The pods of each controller with fewer than before. A quota or webhook may refuse more."""
    counts = Counter(map(_owner, filter(_lives, pods)))
    return {
        owner: counts[owner]
        for owner, before in allowed.items()
        # A Job may have finished.
        if counts[owner] < before.pods and owner.split("/")[1:2] != ["Job"]
    }


def still_wanted(controller: Object, before: int) -> int:
    """How many of its former pods a controller wants. An autoscaler or a rollout may shrink it."""
    if is_ending(controller):
        return 0
    scheduled = controller.get("status", {}).get("desiredNumberScheduled")
    wanted = controller.get("spec", {}).get("replicas", scheduled)
    return min(before, wanted) if isinstance(wanted, int) else before


def is_ending(pod: Object) -> bool:
    """Whether it is being deleted."""
    return "deletionTimestamp" in pod["metadata"]


def _owner(pod: Object) -> str:
    """`shop/ReplicaSet/web-5d4f`, or empty."""
    for each in pod["metadata"].get("ownerReferences", ()):
        if each.get("controller"):
            return f"{pod['metadata']['namespace']}/{each['kind']}/{each['name']}"
    return ""


def _is_test(pod: Object) -> bool:
    return _TEST_LABEL in pod["metadata"].get("labels", {})


def _lives(pod: Object) -> bool:
    return pod["status"].get("phase") not in ("Succeeded", "Failed") and not is_ending(pod)


def _is_unready(pod: Object) -> bool:
    return _lives(pod) and not is_ready(pod)


def _is_static(pod: Object) -> bool:
    return "kubernetes.io/config.mirror" in pod["metadata"].get("annotations", {})


def _has_empty_dir(pod: Object) -> bool:
    return any("emptyDir" in each for each in pod["spec"].get("volumes", ()))
