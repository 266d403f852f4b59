"""`kubectl weave status`: one line for each node, from `weave report`, which all releases have."""

from __future__ import annotations

import argparse
import json
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace

import msgspec

from weave_cli.cluster import api_status
from weave_cli.cluster import egress as egress_faults
from weave_cli.cluster.agents import Agents, is_ready, obstacle
from weave_cli.cluster.kubelets import Kubelets
from weave_cli.cluster.questions import on_all
from weave_cli.cluster.viewer import NoAccess
from weave_cli.console import text
from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import say, warn
from weave_cli.diagnosis import egress
from weave_cli.diagnosis.problem_list import read_entry
from weave_kubernetes.answers import Object

_COLUMNS = ("NODE", "STATE", "VERSION", "PEERS", "PATHS", "ENCRYPTED")
NO_ANSWER = "no answer"
_API_SERVER = "API server"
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
    egress: Sequence[Object] | None = None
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
        return on_all(agents, "status", options.part)
    found = summaries(agents, asks_api_server=True)
    if options.output == "json":
        say(json.dumps({node: asdict(each) for node, each in found.items()}, indent=2))
    else:
        say(table(found))
        if unused := {
            n for n, each in found.items() if each.attachments == 0 and not each.problems
        }:
            warn(
                f"No pod of {egress.few(unused)} uses weave-net now."
                " `kubectl weave check` tests whether one can start there."
            )
    if all(each.state == NO_ANSWER for each in found.values()):
        return 2
    if any(each.problems for each in found.values()):
        return 1
    return 2 if _is_from_api_server(found) else 0


def egress_entries(found: Mapping[str, Summary]) -> dict[str, list[egress.Entry]]:
    """Those of each node whose router has answered. Raises Unusable."""
    told = {node: each.egress for node, each in found.items() if each.egress is not None}
    try:
        return msgspec.convert(told, dict[str, list[egress.Entry]])
    except msgspec.ValidationError as error:
        raise Unusable(f"this command cannot read the egress of a node: {error}") from error


def _egress(agents: Agents, output: str) -> int:
    """Returns 1 for a fault, or else 2 if a router does not answer."""
    found = summaries(agents)
    nodes = egress_entries(found)
    faults = egress_faults.faults(nodes, is_wanted=egress_faults.is_wanted(agents.daemonset))
    if output == "json":
        say(json.dumps({"nodes": msgspec.to_builtins(nodes), "problems": faults}, indent=2))
    elif nodes:
        parts = egress.render(nodes), "\n".join(map(text.printable, faults))
        say("\n\n".join(filter(None, parts)) or "No pod has an egress address.")
    if silent := found.keys() - nodes.keys():
        warn(f"no answer from the router of {egress.few(silent)}: see `kubectl weave status`")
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

    def ask(node: str) -> Summary:
        try:
            return _summary(json.loads(agents.answer(node, "report").out), agents.pods[node])
        except (ValueError, KeyError, TypeError) as error:
            raise Unusable(f"this command cannot read its report: {error!r}") from error

    told = dict(agents.each(ask, agents.nodes))
    refusal = next((each for each in told.values() if isinstance(each, NoAccess)), None)
    if refusal and asks_api_server:
        warn(f"Only the API server answers, which knows no peers or paths: {refusal}")
        told |= {node: _of_api_server(agents, node) for node in told if node in agents.alive}
    kubelets = Kubelets(agents)
    completed = agents.each(lambda node: _with_kubelet(kubelets, node, _or_error(told[node])), told)
    return with_lags({node: _or_error(found) for node, found in completed})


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


def _summary(report: Object, pod: Object) -> Summary:
    router = report["Router"]
    peers = [each for each in router.get("Peers", ()) if each["Name"] != router["Name"]]
    paths = router.get("Paths", ())
    families = [report[each] for each in ("IPAM", "IPAM6") if each in report]
    conflicts = [line for each in families for line in each["Conflicts"]]
    if "ProblemList" in report:
        problems = [text.printable(str(read_entry(each))) for each in report["ProblemList"]]
    else:
        problems = [*dict.fromkeys(filter(None, _former_problems(report))), *conflicts]
    works = report["Ready"] and is_ready(pod)
    if not works:
        problems.append(f"its agent is not ready ({obstacle(pod)})")
    return Summary(
        problems,
        "ready" if works else "not ready",
        report["Version"],
        sum(each["Reachable"] for each in peers),
        len(peers),
        dict(Counter(p["Kind"] if p["State"] == "established" else p["State"] for p in paths)),
        sum(each["Encrypted"] for each in paths),
        sum(each["Trusted"] for each in paths),
        [each["Range"] for each in families],
        conflicts,
        egress=report.get("Egress", []) if "DataPath" in router else None,
        attachments=router.get("DataPath", {}).get("Attachments"),
        settings_versions=report.get("SettingsVersions", {}),
        problem_list=report.get("ProblemList", ()),
    )


def _former_problems(report: Object) -> Iterator[str]:
    """Those of an agent up to 0.3.0, which has no list."""
    router, cni, npc = (report.get(each, {}) for each in ("Router", "CNI", "NPC"))
    yield router.get("SharedAddress", "")
    yield from report["Problems"].values()
    yield from report.get("Failures", ())
    yield from (each["Text"] for each in router.get("DataPath", {}).get("Problems", ()))
    yield from (*cni.get("Reasons", ()), cni.get("Shortage"), npc.get("Reason"))
    yield from (f"{each['Policy']}: {'; '.join(each['Texts'])}" for each in npc.get("Problems", ()))
    names = {each["Name"]: each["NickName"] for each in router.get("Peers", ())}
    away = [each["Name"] for each in router.get("Peers", ()) if not each["Reachable"]]
    if away:
        yield f"the mesh does not reach {', '.join(names[each] or each for each in away)}"
    for path in router.get("Paths", ()):
        if path["Peer"] not in away and (path["LastError"] or path["State"] == "failed"):
            name = names.get(path["Peer"], path["Peer"])
            yield f"path to {name}: {path['LastError'] or 'failed'}"
