"""How far a migration is, and its next step. No I/O."""

from __future__ import annotations

from collections import defaultdict

from weave_cli.console.text import Columns, printable
from weave_cli.migration.objects import Cluster, is_interrupted, is_labelled, state
from weave_cli.migration.traps import why_k3s_cannot_move
from weave_cli.migration.values import covering, new_ranges
from weave_kubernetes.objects import full_name, names
from weave_kubernetes.old_networks import k3s, run_by
from weave_kubernetes.survey import Survey, prefixes

_FROM = "WEAVE_MIGRATION_FROM"
_SOME = 5
_SWITCH = "kubectl weave migration switch"


def status(cluster: Cluster) -> str:
    """A table of the nodes with their old pods, and the next step."""
    if cluster.agents is None:
        return f"weave-net is not installed.\nNext: {printable(_first_step(cluster))}"
    if not cluster.own(_FROM) and not any(map(state, cluster.nodes)):
        return "No migration is in progress, and no node reports anything of an old network."
    old = cluster.pods_in(prefixes(cluster.own(_FROM)))
    by_node = defaultdict(list)
    for pod in old:
        by_node[pod["spec"]["nodeName"]].append(pod)
    if cluster.own(_FROM):
        rows = [["NODE", "STATE", "OLD PODS"]]
        for node in cluster.nodes:
            name = full_name(node)
            first, *others = sorted(map(full_name, by_node[name])) or ["none"]
            rows += [[name, state(node) or "no report", first], *(["", "", n] for n in others)]
        step = next_step(cluster)
    else:
        rows = [
            ["NODE", "STATE"],
            *([full_name(n), state(n) or "finished"] for n in cluster.nodes),
        ]
        step = "wait for the agents to remove the old network. If a state stays, remove its cause"
    return "\n".join([*Columns().lines(rows), "", *_stranded(cluster), f"Next: {printable(step)}"])


def _stranded(cluster: Cluster) -> list[str]:
    back = {full_name(node) for node in cluster.nodes if state(node) == "beside"}
    new = cluster.pods_in(prefixes(cluster.own("IPALLOC_RANGE")))
    listed = names(pod for pod in new if pod["spec"]["nodeName"] in back)
    text = f"New pods run on nodes that are not switched. An uninstall would cut them off: {listed}"
    return [text] if listed else []


def next_step(cluster: Cluster) -> str:
    """What the operator does next, while a migration is in progress."""
    agents, old = cluster.agents, cluster.pods_in(prefixes(cluster.own(_FROM)))
    if agents is None:
        return "weave migration check"
    counts, metadata = agents.get("status", {}), agents["metadata"]
    # A Node that the DaemonSet does not select, such as one with Windows, never reports.
    nodes = list(filter(state, cluster.nodes))
    ready = min(len(nodes), counts.get("numberReady", 0))
    if not ready or ready < counts.get("desiredNumberScheduled", 0):
        return (
            "wait for all agents: "
            f"kubectl -n {metadata['namespace']} rollout status daemonset/{metadata['name']}"
        )
    if cluster.moves_from_k3s and (step := _proxy_step(cluster)):
        return step
    switched = {full_name(node) for node in nodes if state(node) == "switched"}
    wanted = {full_name(node) for node in nodes if is_labelled(node)}
    if not cluster.old_daemonsets and not k3s.runs_flannel(cluster.nodes):
        # Then there is no way back, and a node that joins needs no label.
        wanted |= switched
    differing = switched ^ wanted
    if behind := [node for node in nodes if full_name(node) in differing]:
        return f"wait until the state follows the label: {names(behind, _SOME)}"
    if begun := list(filter(is_interrupted, nodes)):
        back = "" if is_labelled(begun[0]) else " --back"
        return f"continue with {_SWITCH} {full_name(begun[0])}{back}"
    if due := [pod for pod in old if pod["spec"]["nodeName"] in switched]:
        command = f"{_SWITCH} {due[0]['spec']['nodeName']}"
        return f"{command}, to create the old pods of switched nodes again: {names(due, _SOME)}"
    if rest := [node for node in nodes if full_name(node) not in switched]:
        return f"{_SWITCH} {full_name(rest[0])}, or --all"
    if old:
        return f"move the old pods off nodes without an agent: {names(old, _SOME)}"
    if network := next(filter(None, map(run_by, cluster.daemonsets)), None):
        return f"{network.removal}. The DaemonSet {names(cluster.old_daemonsets)} must go"
    if cluster.moves_from_k3s and (step := k3s.restart_step(cluster.nodes)):
        return step
    return "finish with a helm upgrade that has --reuse-values --set migration.from="


def _first_step(cluster: Cluster) -> str:
    check = "weave migration check"
    if cluster.old_daemonsets or not k3s.runs_flannel(cluster.nodes):
        return check
    if why_k3s_cannot_move(cluster):
        return k3s.SHORT_WAY
    step = _proxy_step(cluster)
    return f"{step}. Then run {check}" if step else check


def _proxy_step(cluster: Cluster) -> str:
    """Before the install, it assumes the range that `check` proposes."""
    survey = Survey()
    for node in cluster.nodes:
        survey.add_node(node)
    old = prefixes(cluster.own(_FROM)) or k3s.pod_cidrs(cluster.nodes)
    both = [*old, *(prefixes(cluster.own("IPALLOC_RANGE")) or new_ranges(old, (), survey))]
    return k3s.proxy_step(cluster.nodes, both, covering(both, survey))
