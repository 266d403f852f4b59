"""Which pods a switch may evict, and when their workloads have recovered. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

from weave_cli.migration.objects import is_ready, names
from weave_kubernetes.answers import Object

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


def allowances(evicted: Sequence[Object], pods: Iterable[Object]) -> dict[str, int]:
    """For each controller of the evicted pods, how many of its `pods` are not ready before."""
    counts = Counter(map(_owner, filter(_is_unready, pods)))
    return {owner: counts[owner] for owner in map(_owner, evicted) if owner}


def namespaces(allowed: Mapping[str, int]) -> list[str]:
    """Those of the controllers."""
    return sorted({owner.partition("/")[0] for owner in allowed})


def lagging(allowed: Mapping[str, int], pods: Iterable[Object]) -> list[Object]:
    """The pods that are not ready, of controllers that have more of them than before."""
    unready = [pod for pod in pods if _owner(pod) in allowed and _is_unready(pod)]
    counts = Counter(map(_owner, unready))
    return [pod for pod in unready if counts[_owner(pod)] > allowed[_owner(pod)]]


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


def _is_unready(pod: Object) -> bool:
    has_ended = pod["status"].get("phase") in ("Succeeded", "Failed")
    return not (has_ended or is_ending(pod) or is_ready(pod))


def _is_static(pod: Object) -> bool:
    return "kubernetes.io/config.mirror" in pod["metadata"].get("annotations", {})


def _has_empty_dir(pod: Object) -> bool:
    return any("emptyDir" in each for each in pod["spec"].get("volumes", ()))
