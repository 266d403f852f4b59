"""The words of `kubectl weave migration switch`, and its test of a node's network."""

from __future__ import annotations

import argparse
import json
from collections.abc import Sequence
from functools import partial
from typing import Any

from weave_cli.cluster import probe
from weave_cli.cluster.agents import Agents, addresses, is_ready, place
from weave_cli.cluster.rig import SOURCE, NotAdmitted, Rig
from weave_cli.console.failure import Failure, Unusable
from weave_cli.migration.objects import Cluster, state
from weave_cli.migration.switch import Switch
from weave_cli.sources.kubectl import Kubectl
from weave_kubernetes.answers import Object
from weave_kubernetes.survey import prefixes

# The policies of the old network, and kube-proxy, learn of a pod only from the kubelet.
_PATIENCE_S = 30
_KINDS = {"tcp": "TCP", "full": "full-size UDP"}

_Probe = tuple[str, tuple[str, str, int, str]]


def add_switch(questions: Any, common: argparse.ArgumentParser) -> None:
    """Adds it to those of `migration`."""
    text = (
        "give nodes the new network, one after the other: label, cordon, evict the old pods, "
        "test the network, uncordon. It stops at the first fault, and continues when run again"
    )
    parser = questions.add_parser(
        "switch", help=text, description=text, parents=[common], allow_abbrev=False
    )
    # Unlike the other questions of `migration`, it needs the agents.
    parser.set_defaults(ask=_switch, command="migration switch")
    add = parser.add_argument
    add("nodes", nargs="*", metavar="NODE")
    add("--all", action="store_true", help="all nodes with an agent")
    add("--back", action="store_true", help="give them the old network again")
    add("--delete-emptydir-data", action="store_true", help="also evict pods with an emptyDir")
    add("--force", action="store_true", help="also evict pods that no controller creates again")
    add("--wait", type=_seconds, default=600, metavar="SECONDS", help="for each step (600)")
    skips = "network", "readiness"
    add("--skip", action="append", default=[], choices=skips, help="a test; can be repeated")


def _seconds(word: str) -> int:
    if not word.isdecimal():
        raise argparse.ArgumentTypeError(f"{word!r} is not a number of seconds")
    return int(word)


def _switch(agents: Agents, options: argparse.Namespace) -> int:
    if options.node:
        raise Unusable("--node: give the names of the nodes without this option")
    if "network" not in options.skip:
        Rig(agents, options.namespace or agents.namespace).require_rights()
    return Switch(agents.kubectl, options, partial(_check, agents.kubectl, options)).run()


def _check(kubectl: Kubectl, options: argparse.Namespace, node: str) -> str:
    """A new pod of the node and a pod of each network on other nodes call each other."""
    # The end of a Rig closes its kubectl.
    agents = Agents(kubectl.another(), options)
    # The way back must be open while weave-net is at fault.
    networks = ("beside",) if options.back else ("beside", "switched")
    peers = [peer for each in networks for peer in _peers(agents, node, each)[:1]]
    agents.pod(node)
    rig = Rig(agents, options.namespace or agents.namespace)
    try:
        service = rig.create([node, *(peers or [node])], "")
        pods, faults = rig.started()
        _require_pods(node, pods, faults)
        cluster = Cluster([], pods, [agents.daemonset])
        old = cluster.pods_in(prefixes(cluster.own("WEAVE_MIGRATION_FROM")))
        if any((pod in old) != options.back for pod in pods if _node(pod) == node):
            raise Failure("a test pod got the other network: look at the CNI folder of the node")
        probes = [_probes(pod, pods, node, service) for pod in pods]
        answers = agents.each(lambda at: _ask(agents, pods[at], probes[at]), range(len(pods)))
        faults = [str(fault) for _, fault in answers if fault]
    finally:
        rig.remove()
    if faults:
        raise Failure(f"the network test failed: {'; '.join(faults)}")
    others = (f"{_node(pod)} ({'old' if pod in old else 'new'})" for pod in pods)
    return f"{sum(map(len, probes))} probes passed between pods of {', '.join(others)}"


def _require_pods(node: str, pods: Sequence[Object], faults: Sequence[str]) -> None:
    """A full node may be missing, if a pair is left."""
    text = f"a test pod did not start: {'; '.join(faults)}"
    if not all(isinstance(each, NotAdmitted) for each in faults):
        raise Failure(text)
    if len(pods) < 2 or node not in map(_node, pods):
        raise Failure(f"{text}. Make room for one pod, or give --skip network")


def _peers(agents: Agents, node: str, wanted: str) -> list[str]:
    return [
        name
        for name, each in sorted(agents.node_objects.items())
        if name != node and state(each) == wanted and name in agents.alive
        if is_ready(agents.pods[name])
    ]


def _probes(
    source: Object, pods: Sequence[Object], node: str, service: Sequence[str]
) -> list[_Probe]:
    """Those of one pod. Each has an end on the node."""
    targets = [pod for pod in pods if pod is not source and node in (_node(source), _node(pod))]
    # The old network may lack a family of the new one.
    families = {":" in each for each in addresses(source)}
    found = [
        (f"{text} to {_node(target)}", (kind, address, probe.OPEN, target["metadata"]["name"]))
        for target in targets
        for address in addresses(target)
        if (":" in address) in families
        for kind, text in _KINDS.items()
    ]
    if _node(source) == node and (":" in service[0]) in families:
        found.append(("TCP to a Service", ("tcp", service[0], probe.OPEN, "")))
    return found


def _ask(agents: Agents, source: Object, probes: Sequence[_Probe]) -> str:
    """The faults."""
    done = agents.kubectl.python(
        place(source),
        *(SOURCE, "ask", str(_PATIENCE_S)),
        stdin=json.dumps([words for _, words in probes]),
        timeout_s=agents.timeout_s + _PATIENCE_S,
    )
    try:
        faults = list(zip(probes, json.loads(done.out), strict=True))
    except ValueError as error:
        raise Unusable(done.cause) from error
    return "; ".join(
        f"from {_node(source)}, {text} ({words[1]}): {fault}"
        for (text, words), fault in faults
        if fault
    )


def _node(pod: Object) -> str:
    return str(pod["spec"]["nodeName"])
