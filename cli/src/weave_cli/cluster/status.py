"""`kubectl weave status`: one line for each node, and its problems."""

from __future__ import annotations

import argparse
import contextlib
import json
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace

import msgspec

from weave.diagnosis.v1 import diagnosis_pb2
from weave_cli.cluster import api_status
from weave_cli.cluster import egress as egress_faults
from weave_cli.cluster.agents import Agents, is_ready, obstacle, runs
from weave_cli.cluster.kubelets import Kubelets
from weave_cli.cluster.questions import on_all
from weave_cli.cluster.viewer import NoAccess
from weave_cli.console import text
from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import say, warn
from weave_cli.diagnosis import egress as node_egress
from weave_cli.diagnosis.problem_list import as_entry
from weave_cli.diagnosis.status.status_parts import services_of, show_part
from weave_cli.sources import diagnosis
from weave_client import Node
from weave_kubernetes.answers import Object
from weave_model.problem import Severity
from weave_runtime.problems.problem_list import read_problem

_COLUMNS = ("NODE", "STATE", "VERSION", "PEERS", "PATHS", "ENCRYPTED")
NO_ANSWER = "no answer"
_API_SERVER = "API server"
# The API server may not reach the kubelet of the node that asks the others.
_MESH_S, _PER_NODE_S = 10, 0.03
_CONTROL_PLANE = "node-role.kubernetes.io/control-plane"
_LIVE_VALUES = {"router": "the value egress", "npc": "the values nameServers and staging"}


@dataclass(frozen=True, slots=True)
class Summary:
    """What a node says about itself."""

    problems: Sequence[str]
    state: str = NO_ANSWER
    version: str = ""
    reachable_peers: int = 0
    peers: int = 0
    # The number of paths by kind, or by state if they do not work.
    paths: dict[str, int] = field(default_factory=dict)
    encrypted_paths: int = 0
    trusted_paths: int = 0
    ranges: Sequence[str] = ()
    conflicts: Sequence[str] = ()
    # Who has told it: the agent, or only the API server.
    source: str = "agent"
    # As in the report. None: the router has not answered.
    egress: list[node_egress.Entry] | None = None
    # The interfaces of pods. None: the router has not answered.
    attachments: int | None = None
    # For each service, the resource version of the ConfigMap with the chart values in force.
    settings_versions: Mapping[str, int] = field(default_factory=dict)
    # As in the report. `problems` has them as sentences, and what only the API server knows.
    problem_list: Sequence[Object] = ()


def status(agents: Agents, options: argparse.Namespace) -> int:
    """Returns 1 if a node has a problem or does not answer, and 2 if none answers, or if the
    API server knows of no problem and no agent could be asked."""
    if options.part == "egress":
        return _egress(agents, options.output)
    if options.part:
        if options.output == "json":
            raise Unusable("-o json is for the summary and for egress: leave the part out")
        part, services = options.part, services_of(options.part)
        return on_all(agents, lambda n: show_part(n, diagnosis.answers(n, *services), part))
    found = summaries(agents, asks_api_server=True)
    if options.output == "json":
        say(json.dumps(msgspec.to_builtins(found), indent=2))
    else:
        say(table(found))
        if unused := {
            n for n, each in found.items() if each.attachments == 0 and not each.problems
        }:
            warn(
                f"No pod of {node_egress.few(unused)} uses weave-net now."
                " `kubectl weave check` tests whether one can start there."
            )
    if all(each.state == NO_ANSWER for each in found.values()):
        return 2
    if any(each.problems for each in found.values()):
        return 1
    return 2 if _is_from_api_server(found) else 0


def egress_entries(found: Mapping[str, Summary]) -> dict[str, list[node_egress.Entry]]:
    """Those of each node whose router has answered."""
    return {node: each.egress for node, each in found.items() if each.egress is not None}


def _egress(agents: Agents, output: str) -> int:
    """Returns 1 for a fault, or else 2 if a router does not answer."""
    found = summaries(agents)
    nodes = egress_entries(found)
    faults = egress_faults.faults(nodes, is_wanted=egress_faults.is_wanted(agents.daemonset))
    if output == "json":
        say(json.dumps({"nodes": msgspec.to_builtins(nodes), "problems": faults}, indent=2))
    elif nodes:
        parts = node_egress.render(nodes), "\n".join(map(text.printable, faults))
        say("\n\n".join(filter(None, parts)) or "No pod has an egress address.")
    if silent := found.keys() - nodes.keys():
        warn(f"no answer from the router of {node_egress.few(silent)}: see `kubectl weave status`")
    return 1 if faults else 2 if silent else 0


def table(found: dict[str, Summary]) -> str:
    """The nodes, and then their problems."""
    rows: list[Sequence[str]] = [_COLUMNS]
    for node, each in found.items():
        paths = text.counted([(number, kind) for kind, number in each.paths.items()])
        is_told = each.version and each.source != _API_SERVER
        peers = f"{each.reachable_peers}/{each.peers}" if is_told else ""
        encrypted = paths and f"{each.encrypted_paths}/{sum(each.paths.values())}"
        cells = node, each.state, each.version, peers, paths, encrypted
        rows.append([cell or "-" for cell in cells])
    problems = [f"{node}: {line}" for node, each in found.items() for line in each.problems]
    fine = (
        "The API server knows of no problem."
        if _is_from_api_server(found)
        else "No node has a problem."
    )
    return "\n".join([*text.Columns().lines(rows), "", *(problems or [fine])])


def summaries(agents: Agents, *, asks_api_server: bool = False) -> dict[str, Summary]:
    """Asks all nodes. `asks_api_server`: if this user can ask no agent."""
    with ThreadPoolExecutor(1) as pool:
        reading = pool.submit(Kubelets, agents)
        known = _through_the_mesh(agents)

        def ask(node: str) -> Summary:
            pod = agents.pod(node)
            return _summary(known.get(node) or agents.ask(node, _own_summary), pod)

        found = dict(agents.each(ask, agents.nodes))
    refusal = next((each for each in found.values() if isinstance(each, NoAccess)), None)
    if refusal and asks_api_server:
        warn(f"Only the API server answers, which knows no peers or paths: {refusal}")
        found |= {node: _of_api_server(agents, node) for node in found if node in agents.alive}
    kubelets = reading.result()
    completed = agents.each(lambda n: _with_kubelet(kubelets, n, _or_error(found[n])), found)
    return with_lags({node: _or_error(each) for node, each in completed})


def _through_the_mesh(agents: Agents) -> dict[str, diagnosis_pb2.Summary]:
    """One node asks the others. Each of the rest, such as one that is cut off, needs a kubectl."""
    known: dict[str, diagnosis_pb2.Summary] = {}
    request = diagnosis_pb2.ListSummariesRequest(nodes=agents.nodes)

    def question(node: Node) -> None:
        with diagnosis.errors():
            for each in node.diagnosis.ListSummaries(request, timeout=diagnosis.TIMEOUT_S):
                known[each.node] = each.summary

    # The API server surely reaches the kubelets of the control plane.
    labels = {n: each["metadata"].get("labels", ()) for n, each in agents.node_objects.items()}
    near = (n for n in labels if _CONTROL_PLANE in labels[n] and is_ready(agents.pods.get(n, {})))
    # A node that fails here says why when it is asked for itself.
    for node in agents.candidates(*near)[: len(agents.nodes) > 1]:
        with contextlib.suppress(Unusable):
            agents.ask(node, question, _MESH_S + _PER_NODE_S * len(agents.nodes))
    return known


def _own_summary(node: Node) -> diagnosis_pb2.Summary:
    with diagnosis.errors():
        request = diagnosis_pb2.GetSummaryRequest()
        return node.diagnosis.GetSummary(request, timeout=diagnosis.TIMEOUT_S).summary


def with_lags(found: Mapping[str, Summary]) -> dict[str, Summary]:
    """Adds a problem for each service that has older chart values than on another node."""
    told = (item for each in found.values() for item in each.settings_versions.items())
    newest = dict(sorted(told))

    def lags(each: Summary) -> Iterator[str]:
        for service, version in each.settings_versions.items():
            if version < newest[service]:
                yield (
                    f"{service} lags behind other nodes: it has version {version} of "
                    f"{_LIVE_VALUES.get(service, 'the chart values')}, not {newest[service]}"
                )

    return {
        node: replace(each, problems=[*each.problems, *lags(each)]) for node, each in found.items()
    }


def _or_error(found: Summary | Unusable) -> Summary:
    return Summary([str(found)]) if isinstance(found, Unusable) else found


def _with_kubelet(kubelets: Kubelets, node: str, own: Summary) -> Summary:
    works = own.state == "ready"
    found = kubelets.problems(node, own.ranges, is_ready=works, is_unused=own.attachments == 0)
    causes = list(map(text.printable, found))
    state = "not ready" if works and causes else own.state
    # An agent that is not ready knows the root cause itself.
    problems = [*causes, *own.problems] if works else [*own.problems, *causes]
    return replace(own, problems=[*dict.fromkeys(problems)], state=state)


def _of_api_server(agents: Agents, node: str) -> Summary:
    pod = agents.pods[node]
    problems = list(api_status.problems(pod, agents.node_objects.get(node, {})))
    state = "ready" if is_ready(pod) else "not ready"
    return Summary(problems, state, api_status.version(pod), source=_API_SERVER)


def _is_from_api_server(found: dict[str, Summary]) -> bool:
    return any(each.source == _API_SERVER for each in found.values())


def _summary(told: diagnosis_pb2.Summary, pod: Object) -> Summary:
    listed = list(map(read_problem, told.problems))
    problems = [text.printable(str(each)) for each in listed]
    works, has_router = told.ready and is_ready(pod), told.HasField("attachments")
    # An error or a wait in the list is the cause of a container that runs and is not ready.
    is_explained = runs(pod) and any(each.severity is not Severity.WARNING for each in listed)
    if not works and not is_explained:
        problems.append(f"its agent is not ready ({obstacle(pod)})")
    return Summary(
        problems,
        "ready" if works else "not ready",
        told.version,
        told.reachable_peers,
        told.peers,
        dict(sorted(told.paths.items(), key=lambda each: (-each[1], each[0]))),
        told.encrypted_paths,
        told.trusted_paths,
        list(told.ranges),
        list(told.conflicts),
        egress=node_egress.read_entries(told.egress, told.holders) if has_router else None,
        attachments=told.attachments if has_router else None,
        settings_versions=dict(sorted(told.settings_versions.items())),
        problem_list=list(map(as_entry, listed)),
    )
