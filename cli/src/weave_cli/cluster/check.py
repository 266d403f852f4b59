"""`kubectl weave check`: tests a live cluster with short-lived pods."""

from __future__ import annotations

import argparse
import json
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from weave.diagnosis.v1.diagnosis_pb2 import WhyRequest
from weave.npc.v1.npc_pb2 import ExplainRequest
from weave_cli.cluster import egress, probe, runtime, verdicts
from weave_cli.cluster.agents import Agents, addresses, host_addresses, place, place_of_agent
from weave_cli.cluster.rig import SOURCE, NotAdmitted, Rig
from weave_cli.cluster.status import NO_ANSWER, summaries
from weave_cli.cluster.verdicts import Result, Verdict, judge
from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import say, warn
from weave_cli.diagnosis.why import group
from weave_cli.diagnosis.why.printing import is_fault
from weave_cli.migration.objects import Cluster
from weave_cli.sources import diagnosis
from weave_client import ANSWER_TIMEOUT_S, Node, ServiceError, errors_of
from weave_kubernetes.answers import Object
from weave_kubernetes.objects import full_name, variables
from weave_kubernetes.survey import prefixes

OPTIONAL = (
    *("mtu", "service", "node-to-pod", "pod-to-node", "api-server", "nodeport"),
    *("dns", "multicast", "policy", "encryption", "addresses", "egress"),
)
_NEVER_TRIED = (
    "host ports, connections from and to the outside, a pod's connection to itself through a"
    " Service, egress policies and ClusterNetworkPolicies"
)
_KUBELET_PORT = 10250
# All pairs of a large cluster would take hours.
_TARGETS = 10
# In each check. More failures mostly have the same cause.
_EXPLAINED = 6
_NO_PAIR = Verdict(Result.UNKNOWN, "there are no pods to try it with")


class Probe(NamedTuple):
    """One attempt of a test pod or an agent. The last four fields are for `probe.py`."""

    source: Object
    target: str
    kind: str
    address: str
    port: int
    expected: str

    def __str__(self) -> str:
        return f"{_node(self.source)} to {self.target} ({self.address}, port {self.port})"


def check(agents: Agents, options: argparse.Namespace) -> int:
    """Returns 1 if a check failed, or else 2 if one could not be made."""
    rig = Rig(agents, options.namespace or agents.namespace)
    rig.require_rights()
    names: dict[Result, list[str]] = {result: [] for result in Result}
    try:
        for name, verdict in _Run(agents, rig, options).verdicts():
            names[verdict.result].append(name)
            say(f"{verdict.result.value:<5} {name:<11} {verdict.text}")
            for line in "\n".join(verdict.details).splitlines():
                say(f"      {line}")
    finally:
        rig.remove()
    totals = (
        f"{each.name.capitalize()}: {', '.join(names[each])}." for each in names if names[each]
    )
    say(f"\n{' '.join(totals)}")
    say(f"Not tried: {', '.join([*names[Result.SKIPPED], _NEVER_TRIED])}.")
    return 1 if names[Result.FAILED] else 2 if names[Result.UNKNOWN] else 0


class _Run:
    def __init__(self, agents: Agents, rig: Rig, options: argparse.Namespace) -> None:
        self._agents = agents
        self._rig = rig
        self._skipped: list[str] = options.skip
        self._patience_s: int = options.patience
        self._nodes = summaries(agents)
        self._pods: list[Object] = []
        self._service: list[str] = []
        # The pairs that reach each other, and what the checks of pairs therefore leave out.
        self._pairs: list[Probe] = []
        self._unconnected: list[str] = []
        # What all checks with packets leave out.
        self._gaps: list[str] = []
        has_ipv4 = any("." in each for node in self._nodes.values() for each in node.ranges)
        self._group = f"{'239.67.83.' if has_ipv4 else 'ff15::6783:'}{secrets.randbelow(256)}"

    def verdicts(self) -> Iterator[tuple[str, Verdict]]:
        """Each result, as soon as it is known."""
        problems = [f"{n}: {line}" for n, each in self._nodes.items() for line in each.problems]
        yield "agents", judge(f"status of {len(self._nodes)} nodes", problems)
        yield "pods", self._start()
        mode = variables(self._agents.daemonset).get("WEAVE_ENCRYPTION", "")
        checks: dict[str, Callable[[], Verdict]] = {
            "pairs": self._connect,
            "mtu": self._mtu,
            "service": self._through_service,
            "node-to-pod": self._node_to_pod,
            "pod-to-node": self._pod_to_node,
            "api-server": self._api_server,
            "nodeport": self._node_port,
            "dns": self._dns,
            "multicast": self._multicast,
            "policy": self._policy,
            "encryption": lambda: verdicts.encryption(self._nodes, mode),
            "addresses": lambda: verdicts.duplicates(
                self._nodes, self._agents.kubectl.objects("pods")
            ),
        }
        is_wanted = egress.is_wanted(self._agents.daemonset)
        if is_wanted or any(each.egress for each in self._nodes.values()):
            checks["egress"] = lambda: verdicts.egress_addresses(self._nodes, is_wanted=is_wanted)
        for name, run in checks.items():
            try:
                yield name, Verdict(Result.SKIPPED, "--skip") if name in self._skipped else run()
            except Unusable as error:
                yield name, Verdict(Result.UNKNOWN, str(error))

    def _start(self) -> Verdict:
        nodes = [node for node, each in self._nodes.items() if each.state != NO_ANSWER]
        if not nodes:
            raise Unusable("no agent answers")
        # The second pod of a node tests the way without a tunnel.
        nodes.append(nodes[0])
        warn(f"...   starting {len(nodes)} pods {self._rig.namespace}/{self._rig.name}-*")
        group = "" if "multicast" in self._skipped else self._group
        self._service = self._rig.create(nodes, group)
        running, faults = self._rig.started()
        cluster = Cluster([], running, [self._agents.daemonset])
        old = cluster.pods_in(prefixes(cluster.own("WEAVE_MIGRATION_FROM")))
        ranges = prefixes(sorted({each for node in self._nodes.values() for each in node.ranges}))
        ours = cluster.pods_in(ranges) if ranges else running
        self._pods = [pod for pod in ours if pod not in old]
        faults += (
            runtime.other_network(f"the pod of {_node(pod)}", addresses(pod)[0], self._agent(pod))
            for pod in running
            if pod not in ours and pod not in old
        )
        if missing := sorted(self._nodes.keys() - map(_node, self._pods)):
            self._gaps.append(f"{', '.join(missing)}, without a test pod in weave-net")
        everywhere = [each for pod in self._pods for each in addresses(pod)]
        self._gaps += (
            f"{'IPv4' if ':' in addresses(pod)[0] else 'IPv6'} of {_node(pod)}, whose pod has none"
            for pod in self._pods
            if _usable(everywhere, addresses(pod)) != everywhere
        )
        refused = [each for each in faults if isinstance(each, NotAdmitted)]
        faults = [each for each in faults if each not in refused]
        return judge(f"{len(running)} of {len(nodes)} run", faults, [*refused, *self._gaps])

    def _connect(self) -> Verdict:
        probes = [
            Probe(source, _node(target), "tcp", address, probe.OPEN, _name(target))
            for source, target in _neighbours(self._pods)
            if source is not target
            for address in _usable(addresses(target), addresses(source))
        ]
        tried = {(_node(p.source), p.target) for p in probes if _node(p.source) != p.target}
        count = len(self._nodes)
        text = f"TCP connections, over {len(tried)} of {count * (count - 1)} paths between nodes"
        results = self._try(probes)
        verdict = self._judge(text, results)
        self._pairs = [each for each, fault in results if not fault]
        if len(self._pairs) < len(probes):
            self._unconnected.append("the pairs without a connection")
        return verdict

    def _mtu(self) -> Verdict:
        probes = [each._replace(kind="full") for each in self._pairs]
        text = "full-size UDP packets, there and back"
        return self._judge(text, self._try(probes), self._unconnected)

    def _through_service(self) -> Verdict:
        probes = [
            Probe(pod, "the Service", "tcp", address, probe.OPEN, "")
            for pod in self._pods
            for address in _usable(self._service, addresses(pod))
            if any(_usable([address], addresses(each)) for each in self._pods if each is not pod)
        ]
        return self._judge("connections through a ClusterIP to another pod", self._try(probes))

    def _node_to_pod(self) -> Verdict:
        """The way of the kubelet's probes, and of the API server to webhooks."""
        probes = [
            Probe(self._agent(source), _node(target), "tcp", address, probe.OPEN, _name(target))
            for source, target in _neighbours(self._one_of_each_node())
            for address in _usable(addresses(target), addresses(source))
        ]
        return self._judge("connections from nodes to pods", self._try(probes))

    def _pod_to_node(self) -> Verdict:
        """The way of metrics-server. A kubelet may be closed on purpose, but then also to nodes."""
        probes = [
            Probe(source, f"the kubelet of {_node(target)}", "open", address, port, "")
            for source, target in _neighbours(self._one_of_each_node())
            for address in _usable(host_addresses(self._agent(target)), addresses(source))
            for port in [self._kubelet_port(_node(target))]
        ]
        results = self._try(probes)
        failed = [each for each, fault in results if fault and isinstance(fault, str)]
        controls = self._try([p._replace(source=self._agent(p.source)) for p in failed], 0)
        closed = [each for each, fault in controls if fault and isinstance(fault, str)]
        gaps = [f"{_node(p.source)} itself does not reach {p.target} ({p.address})" for p in closed]
        left_out = set(map(str, closed))
        results = [(each, fault) for each, fault in results if str(each) not in left_out]
        return self._judge("connections from pods to nodes", results, gaps)

    def _api_server(self) -> Verdict:
        if not self._pods:
            return _NO_PAIR
        kubectl, timeout_s = self._agents.kubectl, self._agents.timeout_s
        done = kubectl.python(place(self._pods[0]), SOURCE, "api", timeout_s=timeout_s)
        host, _, port = done.out.strip().partition(" ")
        if not port.isdecimal():
            raise Unusable(f"the pods are told no address of the API server: {done.cause}")
        probes = [
            Probe(pod, "the API server", "tls", host, int(port), "")
            for pod in self._one_of_each_node()
        ]
        return self._judge("TLS handshakes of pods with the API server", self._try(probes))

    def _node_port(self) -> Verdict:
        """Only one pod is behind it, so each other node must forward the connection."""
        pods = self._one_of_each_node()
        if not pods:
            return _NO_PAIR
        port, served = self._rig.publish(pods[0])
        served, agents = _usable(served, addresses(pods[0])), list(map(self._agent, pods))
        probes = [
            Probe(source, f"the NodePort of {_node(target)}", "tcp", address, port, _name(pods[0]))
            for source, target in zip(agents, agents[1:] + agents[:1], strict=True)
            for address in _usable(_usable(host_addresses(target), served), host_addresses(source))
        ]
        if not probes:
            return Verdict(Result.SKIPPED, "nodes and Services have no address family in common")
        return self._judge("connections of nodes to a NodePort", self._try(probes))

    def _dns(self) -> Verdict:
        name = f"{self._rig.name}.{self._rig.namespace}"
        results = self._try(
            [Probe(p, "DNS", "dns", name, 53, self._service[0]) for p in self._pods]
        )
        if {fault for _, fault in results} == {probe.NO_DNS}:
            return Verdict(Result.SKIPPED, probe.NO_DNS)
        return self._judge("lookups of a new Service", results)

    def _multicast(self) -> Verdict:
        off = self._without("WEAVE_MULTICAST")
        asked = [node for node in map(_node, self._one_of_each_node()) if node not in off]
        # If a router does not answer, the datagrams decide.
        told = self._agents.each(self._why_no_multicast, asked)
        off |= {node: reason for node, reason in told if reason and isinstance(reason, str)}
        if self._is_everywhere(off):
            return Verdict(Result.SKIPPED, "; ".join(dict.fromkeys(off.values())))
        pairs, gaps = self._pairs_outside(off)
        pairs = [each for each in pairs if (":" in each.address) == (":" in self._group)]
        probes = [each._replace(kind="udp", address=self._group) for each in pairs]
        return self._judge("datagrams to a member of a group", self._try(probes), gaps)

    def _policy(self) -> Verdict:
        off = self._without("EXPECT_NPC")
        if self._is_everywhere(off):
            return Verdict(Result.SKIPPED, "it is off: policies are NOT enforced")
        pairs, gaps = self._pairs_outside(off)
        results = self._try([each._replace(port=probe.DENIED) for each in pairs])
        if not results or any(fault for _, fault in results):
            return self._judge("connections that a NetworkPolicy allows", results, gaps)
        self._rig.deny()
        results = self._try([each._replace(kind="blocked", port=probe.DENIED) for each in pairs])
        if leak := next((each for each, fault in results if fault), None):
            self._agents.ask(leak.target, partial(self._refuse_other_policy, leak))
        # Silence proves nothing unless the allowed port still answers.
        results += self._try(pairs)
        return self._judge("connections that a NetworkPolicy allows or denies", results, gaps)

    def _refuse_other_policy(self, leak: Probe, node: Node) -> None:
        """Raises Unusable if a policy of the user allows what the test wants to see denied."""
        request = ExplainRequest(
            source=full_name(leak.source), destination=leak.address, port=leak.port
        )
        try:
            with errors_of("npc"):
                directions = node.npc.Explain(request, timeout=ANSWER_TIMEOUT_S).directions
        except ServiceError:
            # An npc that does not answer has not enforced the new policy either.
            return
        for each in directions:
            is_foreign = each.policy and self._rig.name not in each.policy
            if each.name == "ingress" and each.allowed and is_foreign:
                raise Unusable(f"{each.text}: choose another namespace with -n")

    def _why_no_multicast(self, node: str) -> str:
        return self._agents.ask(node, lambda each: group.read(each)[0].off)

    def _without(self, switch: str) -> dict[str, str]:
        """The nodes whose agents do not turn a feature on, each with that reason."""
        return {
            _node(pod): "it is off"
            for pod in self._pods
            if variables(self._agent(pod)).get(switch) != "true"
        }

    def _is_everywhere(self, off: Mapping[str, str]) -> bool:
        return bool(off) and all(_node(pod) in off for pod in self._pods)

    def _pairs_outside(self, off: Mapping[str, str]) -> tuple[list[Probe], list[str]]:
        """The pairs whose nodes have a feature, and what that leaves out."""
        pairs = [p for p in self._pairs if _node(p.source) not in off and p.target not in off]
        return pairs, [*self._unconnected, *(f"{n}: {why}" for n, why in sorted(off.items()))]

    def _one_of_each_node(self) -> list[Object]:
        return list({_node(pod): pod for pod in self._pods}.values())

    def _agent(self, pod: Object) -> Object:
        """It has the network of the pod's node."""
        return self._agents.pods[_node(pod)]

    def _kubelet_port(self, node: str) -> int:
        status = self._agents.node_objects.get(node, {}).get("status", {})
        endpoint = status.get("daemonEndpoints", {}).get("kubeletEndpoint", {})
        return int(endpoint.get("Port") or _KUBELET_PORT)

    def _try(
        self, probes: Sequence[Probe], patience_s: int | None = None
    ) -> list[tuple[Probe, str | Unusable]]:
        """Each probe with its fault, or with the reason why it did not run."""
        by_pod: dict[str, list[Probe]] = {}
        for each in probes:
            by_pod.setdefault(full_name(each.source), []).append(each)

        def ask(own: list[Probe]) -> list[str]:
            source = own[0].source
            done = self._agents.kubectl.python(
                place_of_agent(source) if source is self._agent(source) else place(source),
                *(SOURCE, "ask", str(self._patience_s if patience_s is None else patience_s)),
                stdin=json.dumps([each[2:] for each in own]),
                timeout_s=self._agents.timeout_s + self._patience_s,
            )
            try:
                return list(json.loads(done.out))
            except ValueError as error:
                raise Unusable(done.cause) from error

        return [
            (each, faults if isinstance(faults, Unusable) else faults[at])
            for own, faults in self._agents.each(ask, by_pod.values())
            for at, each in enumerate(own)
        ]

    def _judge(
        self, text: str, results: Sequence[tuple[Probe, str | Unusable]], gaps: Sequence[str] = ()
    ) -> Verdict:
        if not results and not gaps:
            return _NO_PAIR
        failed = [(each, fault) for each, fault in results if fault and isinstance(fault, str)]
        silent = [f"{_node(p.source)}: {why}" for p, why in results if isinstance(why, Unusable)]
        faults = [f"{each}: {fault}" for each, fault in failed]
        if failed:
            warn(f"...   asking why for {len(failed[:_EXPLAINED])} of {len(failed)} failures")
        for at, (_, why) in enumerate(self._agents.each(self._why, failed[:_EXPLAINED])):
            faults[at] += "".join(f"\n  why: {line}" for line in str(why).splitlines())
        passed = sum(not fault for _, fault in results)
        return judge(f"{passed} of {len(results)} {text}", faults, [*self._gaps, *gaps, *silent])

    def _why(self, failure: tuple[Probe, str]) -> str:
        """The conclusion of `weave why`. Over TCP it also tests the MTU."""
        each, fault = failure
        if fault == probe.NO_DNS:
            return ""
        if each.kind == "blocked":
            return f"`kubectl weave policy verify --node {each.target}` examines and repairs rules"
        address = fault.split()[-1] if each.kind == "dns" else each.address
        port = f"{each.port}/{'UDP' if each.kind in ('dns', 'udp') else 'TCP'}"
        node = _node(each.source)
        source = node if each.source is self._agent(each.source) else full_name(each.source)
        request = WhyRequest(source=source, destination=address, port=port)
        answer = self._agents.ask(node, lambda each: diagnosis.why(each, request))
        return "\n".join(answer.conclusion) if is_fault(answer) else "it finds no cause"


def _neighbours(items: list[Object]) -> Iterator[tuple[Object, Object]]:
    """Each with itself, and with the next few."""
    for at, item in enumerate(items):
        for other in (items[at:] + items[:at])[: _TARGETS + 1]:
            yield item, other


def _usable(wanted: Sequence[str], own: Sequence[str]) -> list[str]:
    """The addresses of a family that `own` has. The kernel of a node may lack IPv6."""
    return [each for each in wanted if any((":" in each) == (":" in mine) for mine in own)]


def _name(pod: Object) -> str:
    return str(pod["metadata"]["name"])


def _node(pod: Object) -> str:
    return str(pod["spec"]["nodeName"])
