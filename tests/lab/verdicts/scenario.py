"""What a seed makes: replicas, sidecars, Services, policies, and the calls between the pods."""

from __future__ import annotations

import contextlib
import itertools
import random
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from tests.lab.verdicts import programs
from tests.lab.verdicts.programs import REDIRECT, TPROXY
from tests.lab.verdicts.site import Site
from weave_lab import Pod

# Programs call the first port. Until the record is read, only `why` tries the second.
USED, TRIED = 8000, 8001
_POD_NAME = "statefulset.kubernetes.io/pod-name"
_SERVICE = "10.96.0.10"
# The record keeps the workloads of earlier scenarios, so each has other names.
_NUMBERS = itertools.count()


class Call(NamedTuple):
    """From a pod to an address, behind which are these pods."""

    source: str
    address: str
    behind: tuple[str, ...]
    port: int


@dataclass(frozen=True)
class Scenario:
    """All keys are names of pods."""

    pods: dict[str, Pod]
    labels: dict[str, dict[str, str]]
    # Those with a proxy for the connections that they open, and for those that they get.
    outbound: set[str]
    inbound: set[str]
    policies: list[dict[str, Any]]
    # Each pair of pods in each family, and each client of the Service, with both ports.
    calls: list[Call]

    def workload(self, pod: str) -> str:
        """As the record names it."""
        return self.labels[pod]["app"]


@contextlib.contextmanager
def scenario(site: Site, chance: random.Random) -> Iterator[Scenario]:
    """Its pods run, and its policies are in force."""
    labels = _labels(chance, next(_NUMBERS))
    placed = {name: (chance.choice(list(site.clients)), own) for name, own in labels.items()}
    with site.pods(placed) as pods, contextlib.ExitStack() as running:
        ways = {name: chance.choices(["", REDIRECT, TPROXY], [4, 1, 1], k=2) for name in pods}
        for name, pod in pods.items():
            for port in (each for each in (USED, TRIED) if chance.random() < 0.85):
                running.enter_context(programs.server(pod, port))
            if any(ways[name]):
                running.enter_context(programs.sidecar(pod, *ways[name]))
        replicas = [name for name in pods if _POD_NAME in labels[name]]
        behind = tuple(chance.sample(replicas, chance.randint(1, 2)))
        site.serve({_SERVICE: [pods[name] for name in behind]})
        policies = [_policy(chance, pods, labels) for _ in range(chance.randint(1, 3))]
        site.enforce(policies)
        pairs = itertools.permutations(pods, 2)
        ends = [(a, address, (b,)) for a, b in pairs for address in pods[b].addresses]
        ends += ((name, _SERVICE, behind) for name in pods if name not in behind)
        calls = [Call(*each, port) for each in ends for port in (USED, TRIED)]
        outbound, inbound = ({name for name in pods if ways[name][at]} for at in (0, 1))
        yield Scenario(pods, labels, outbound, inbound, policies, calls)


def _labels(chance: random.Random, number: int) -> dict[str, dict[str, str]]:
    """A StatefulSet, a Deployment and a single pod."""
    db, web, job = (f"{name}{number}" for name in ("db", "web", "job"))
    found = {f"{db}-{at}": {"app": db, _POD_NAME: f"{db}-{at}"} for at in range(2)}
    for template in ("5d8f6bc7d", "7c44b8f9c"):
        found[f"{web}-{template}-x2x9p"] = {"app": web, "pod-template-hash": template}
    found[job] = {"app": job}
    tracks = ({}, {"track": "stable"}, {"track": "canary"})
    return {name: own | chance.choice(tracks) for name, own in found.items()}


def _policy(
    chance: random.Random, pods: dict[str, Pod], labels: dict[str, dict[str, str]]
) -> dict[str, Any]:
    def selector() -> dict[str, Any]:
        key, value = chance.choice(list(labels[chance.choice(list(pods))].items()))
        operator = chance.choice(["In", "In", "In", "NotIn"])
        return {"matchExpressions": [{"key": key, "operator": operator, "values": [value]}]}

    def peer() -> dict[str, Any]:
        if chance.random() < 0.8:
            return {"podSelector": selector()}
        one, other = pods[chance.choice(list(pods))].addresses
        blocks = f"{one}/32", f"{other}/128", f"{_SERVICE}/32", "0.0.0.0/0"
        return {"ipBlock": {"cidr": chance.choice(blocks)}}

    def rule(side: str) -> dict[str, Any]:
        ports = chance.choice([[], [USED], [TRIED], [USED, TRIED]])
        peers = [peer() for _ in range(chance.randint(0, 2))]
        return {side: peers, "ports": [{"port": each} for each in ports]}

    kind, side = chance.choice([("Ingress", "from"), ("Ingress", "from"), ("Egress", "to")])
    rules = [rule(side) for _ in range(chance.randint(0, 2))]
    return {"podSelector": selector(), "policyTypes": [kind], kind.lower(): rules}
