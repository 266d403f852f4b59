"""Holds a node back if `migration.from` is set, but no migration can work beside its network.

The chart cannot do that, because a rendered manifest sees no cluster.
"""

from __future__ import annotations

from collections.abc import Sequence
from http import HTTPStatus

from weave_installer.preflight import other_network
from weave_kubernetes import old_networks
from weave_kubernetes.api import ApiClient, ApiRefused, Object, with_query
from weave_kubernetes.migration import LABEL
from weave_kubernetes.old_networks import k3s, weave_net
from weave_kubernetes.old_networks.form import Level, OldNetwork, Sight
from weave_kubernetes.survey import NODES, pods_on
from weave_model.prefix import Prefix
from weave_model.problem import Problem, Severity
from weave_runtime.filesystem.conflists import Rank
from weave_runtime.lifecycle.preflight import OTHER_NETWORK

_SWITCHED = with_query(NODES, {"labelSelector": f"{LABEL}=true"})
_UNCHANGED = "so weave-net has changed nothing here"


async def find_obstacle(
    api: ApiClient, seen: other_network.Sight, ranges: Sequence[Prefix]
) -> Problem | None:
    """None: the node may run beside its network. Raises ApiAway and ApiRefused."""
    if any(each.is_server and each.has_flannel for each in k3s.starts(seen.servers)):
        return None
    here = pods_on(seen.node["metadata"]["name"])
    agents, _ = await api.list_as(here, lambda pod: pod if old_networks.run_by(pod) else None)
    running = [(network, pod) for pod in agents if pod and (network := old_networks.run_by(pod))]
    if problem := _unknown(seen, [network for network, _ in running]):
        return problem
    for network, pod in running:
        objects = {each: await _list(api, each) for each in network.resources}
        sight = Sight(agent=pod, nodes=[seen.node], objects=objects, new_ranges=ranges)
        stops = [each for each in network.check(sight) if each.level is Level.STOP]
        if stops and any((await api.list_as(_SWITCHED, _is_switched, at_most=5))[0]):
            # The old pods of a node that joins must reach the pods that have moved. Only what a
            # command must pin first would do more harm than to wait.
            stops = [each for each in stops if each.commands]
        if stops:
            reason = stops[0].text.rstrip(".")
            return _problem(
                f"the move from {network.name} cannot begin, {_UNCHANGED}: {reason}",
                "Run `kubectl weave migration check`, which has all causes and commands",
            )
    return None


def _unknown(seen: other_network.Sight, running: Sequence[OldNetwork]) -> Problem | None:
    used = next((each for each in seen.conflists.others if each.rank is not Rank.YIELDS), None)
    # Only its pod shows the settings of a network that has objects to check.
    known = [each for each in old_networks.ALL if each in running or not each.resources]
    if any(each.plugin == used.plugin for each in known) if used else running:
        return None
    if not used and any(map(weave_net.NETWORK.is_agent, seen.labelled)):
        return None
    if found := other_network.find(seen):
        cause = found.cause
    elif agents := other_network.daemon_sets(seen.pods):
        # On a node that joins, it has not written its conflist yet.
        cause = f"the network of the DaemonSet {'/'.join(agents[0])} starts here, {_UNCHANGED}"
    else:
        return None
    listed = ", ".join(sorted((each.name for each in old_networks.ALL), key=str.lower))
    return _problem(
        f"{cause}: migration.from works only beside the running agents of {listed}",
        "Uninstall weave-net, or install it without migration.from, and follow its steps then",
    )


def _is_switched(node: Object) -> bool:
    return (node["metadata"].get("labels") or {}).get(LABEL) == "true"


async def _list(api: ApiClient, resource: str) -> list[Object]:
    plural, version, group = resource.split(".", 2)
    try:
        return (await api.list(f"/apis/{group}/{version}/{plural}"))[0]
    except ApiRefused as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
        return []


def _problem(cause: str, remedy: str) -> Problem:
    return Problem("gossip", OTHER_NETWORK, Severity.ERROR, cause, remedy)
