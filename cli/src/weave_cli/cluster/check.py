"""`kubectl weave check`: tests a live cluster with short-lived pods."""

from __future__ import annotations

import argparse
import json
import secrets
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from weave_cli.cluster import probe, verdicts
from weave_cli.cluster.agents import Agents, addresses, place
from weave_cli.cluster.rig import SOURCE, Rig
from weave_cli.cluster.status import NO_ANSWER, summaries
from weave_cli.cluster.verdicts import Result, Verdict, judge
from weave_cli.failure import Unusable
from weave_cli.migration.objects import Cluster, full_name, variables
from weave_cli.terminal import say, warn
from weave_kubernetes.answers import Object
from weave_kubernetes.survey import prefixes

OPTIONAL = ("mtu", "service", "dns", "multicast", "policy", "encryption", "addresses")
# All pairs of a large cluster would take hours.
_TARGETS = 10
# In each check. More failures mostly have the same cause.
_EXPLAINED = 6
_NO_PAIR = Verdict(Result.UNKNOWN, "there are no pods to try it with")


class Probe(NamedTuple):
    """One attempt of a pod. The last four fields are for `probe.py`."""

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
        # The pairs that reach each other, and what later checks therefore leave out.
        self._pairs: list[Probe] = []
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
            "dns": self._dns,
            "multicast": self._multicast,
            "policy": self._policy,
            "encryption": lambda: verdicts.encryption(self._nodes, mode),
            "addresses": lambda: verdicts.duplicates(
                self._nodes, self._agents.kubectl.objects("pods")
            ),
        }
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
        self._pods = [pod for pod in running if pod not in old]
        if missing := sorted(self._nodes.keys() - map(_node, self._pods)):
            self._gaps.append(f"{', '.join(missing)}, without a test pod in weave-net")
        return judge(f"{len(running)} of {len(nodes)} run", faults, self._gaps)

    def _connect(self) -> Verdict:
        pods = self._pods
        probes = [
            Probe(source, _node(target), "tcp", address, probe.OPEN, target["metadata"]["name"])
            for at, source in enumerate(pods)
            for target in (pods[at + 1 :] + pods[:at])[:_TARGETS]
            for address in addresses(target)
        ]
        tried = {(_node(p.source), p.target) for p in probes if _node(p.source) != p.target}
        count = len(self._nodes)
        text = f"TCP connections, over {len(tried)} of {count * (count - 1)} paths between nodes"
        results = self._try(probes)
        verdict = self._judge(text, results)
        self._pairs = [each for each, fault in results if not fault]
        if len(self._pairs) < len(probes):
            self._gaps.append("the pairs without a connection")
        return verdict

    def _mtu(self) -> Verdict:
        probes = [each._replace(kind="full") for each in self._pairs]
        return self._judge("full-size UDP packets, there and back", self._try(probes))

    def _through_service(self) -> Verdict:
        probes = [
            Probe(pod, "the Service", "tcp", address, probe.OPEN, "")
            for pod in self._pods
            for address in self._service
        ]
        return self._judge("connections through a ClusterIP to another pod", self._try(probes))

    def _dns(self) -> Verdict:
        name = f"{self._rig.name}.{self._rig.namespace}"
        results = self._try(
            [Probe(p, "DNS", "dns", name, 53, self._service[0]) for p in self._pods]
        )
        if {fault for _, fault in results} == {probe.NO_DNS}:
            return Verdict(Result.SKIPPED, probe.NO_DNS)
        return self._judge("lookups of a new Service", results)

    def _multicast(self) -> Verdict:
        pairs, gaps = self._pairs_with("WEAVE_MULTICAST")
        if gaps and not pairs:
            return Verdict(Result.SKIPPED, "it is off, or the agents are too old")
        pairs = [each for each in pairs if (":" in each.address) == (":" in self._group)]
        probes = [each._replace(kind="udp", address=self._group) for each in pairs]
        return self._judge("datagrams to a member of a group", self._try(probes), gaps)

    def _policy(self) -> Verdict:
        pairs, gaps = self._pairs_with("EXPECT_NPC")
        if gaps and not pairs:
            return Verdict(Result.SKIPPED, "it is off: policies are NOT enforced")
        results = self._try([each._replace(port=probe.DENIED) for each in pairs])
        if not results or any(fault for _, fault in results):
            return self._judge("connections that a NetworkPolicy allows", results, gaps)
        self._rig.deny()
        results = self._try([each._replace(kind="blocked", port=probe.DENIED) for each in pairs])
        if leak := next((each for each, fault in results if fault), None):
            words = "policy", "explain", full_name(leak.source), leak.address, str(leak.port)
            for line in self._agents.weave(leak.target, *words).out.splitlines():
                if "ingress allowed by" in line and self._rig.name not in line:
                    raise Unusable(f"{line.strip()}: choose another namespace with -n")
        # Silence proves nothing unless the allowed port still answers.
        results += self._try(pairs)
        return self._judge("connections that a NetworkPolicy allows or denies", results, gaps)

    def _pairs_with(self, switch: str) -> tuple[list[Probe], list[str]]:
        """The pairs whose agents have a feature, and the nodes without it."""
        agents = self._agents.pods
        off = {n for n in map(_node, self._pods) if variables(agents[n]).get(switch) != "true"}
        pairs = [each for each in self._pairs if not {_node(each.source), each.target} & off]
        return pairs, [f"{node}, whose agent is older or has it off" for node in sorted(off)]

    def _try(self, probes: Sequence[Probe]) -> list[tuple[Probe, str | Unusable]]:
        """Each probe with its fault, or with the reason why it did not run."""
        by_pod: dict[str, list[Probe]] = {}
        for each in probes:
            by_pod.setdefault(full_name(each.source), []).append(each)

        def ask(own: list[Probe]) -> list[str]:
            done = self._agents.kubectl.python(
                place(own[0].source),
                *(SOURCE, "ask", str(self._patience_s)),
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
        if not results:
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
        done = self._agents.answer(_node(each.source), "why", full_name(each.source), address, port)
        return done.out.rpartition("\n\n")[2] if done.status else "it finds no cause"


def _node(pod: Object) -> str:
    return str(pod["spec"]["nodeName"])
