"""Finds what the words of `policy allow` stand for."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping

from weave_cli.console.failure import Unusable
from weave_cli.policies.record import words
from weave_cli.policies.record.facts import Facts, Object, Port, Running
from weave_cli.policies.record.joining import NODE, OUTSIDE, POD, Joined
from weave_cli.policies.suggest.needs import dns_caches
from weave_cli.policies.suggest.policies import Block, is_within
from weave_cli.policies.suggest.workloads import Workloads
from weave_client import Party
from weave_model.domain import as_domain
from weave_model.workloads import Workload

_KINDS = {
    word: kind
    for kind, short in {
        "Pod": "po",
        "Service": "svc",
        "Deployment": "deploy",
        "StatefulSet": "sts",
        "DaemonSet": "ds",
        "Job": "job",
        "CronJob": "cj",
    }.items()
    for word in (kind.lower(), short)
}
# What Kubernetes appends to the name of a workload.
_GENERATED = re.compile(r"(-\d+|-[a-z0-9]{6,10})?(-[bcdfghjklmnpqrstvwxz2456789]{5})?")


def namespace_of(word: str, default: str) -> str:
    """That of the workload that a word may name. Empty: it names none."""
    is_other = word == OUTSIDE or _block(word) or ("/" not in word and _domain(word))
    return "" if is_other else _parts(word, default)[0]


class Ends:
    """Methods raise Unusable. A workload needs no running pod."""

    def __init__(
        self, joined: Joined, facts: Facts, nodes: Mapping[str, Object], default: str
    ) -> None:
        self._facts, self._nodes, self._default = facts, nodes, default
        self._ranges = [Block.of(each).network for each in joined.pod_ranges]
        self._caches = dns_caches(joined, facts)
        declared = {name: [labels] for name, labels in facts.declared.items()}
        self._names = sorted({*declared, *joined.labels, *facts.running})
        self.known = Workloads(joined, facts, declared)
        for node in nodes.values():
            labels = node.get("metadata", {}).get("labels", {})
            self.known.node_labels |= dict.fromkeys(_addresses(node), labels)

    def client(self, word: str) -> Party:
        """For FROM."""
        party = self._other(word) or Party(POD, *self._workload(word))
        if party.domain:
            raise Unusable(f"{word}: only TO can be a domain name")
        return party

    def server(self, word: str, port: Port, remarks: list[str]) -> tuple[Party, Port]:
        """For TO. Policies see the port behind a Service, so that of a Service is translated."""
        for each in (each for each in self._facts.services if each.selector):
            if f"{word}.".startswith(f"{each.name}.{each.namespace}.svc."):
                name = f"{each.namespace}/svc/{each.name}"
                raise Unusable(
                    f"{word} is a Service, which no domain name opens: name it as {name}"
                )
        if party := self._other(word):
            return party, port
        namespace, kind, name = _parts(word, self._default)
        if (namespace, name) == ("default", "kubernetes") and self._facts.api_addresses:
            address, number = min(self._facts.api_addresses), min(self._facts.api_ports)
            return Party(OUTSIDE, address=address), ("TCP", number)
        near = (each for each in self.known.running if each.namespace == namespace)
        behind = [e for e in near if any(s.name == name for s, _ in self.known.services(e))]
        is_service = kind == "Service" or (behind and not kind and not self._named(word))
        own = _only(word, behind) if is_service else self._workload(word)
        running = self.known.running.get(own, Running())
        services = [e for e, _ in self.known.services(own) if e.name == name or not is_service]
        targets = {
            (target[0], number): target
            for service in services
            for number, target in zip(service.ports, service.targets_in(running), strict=True)
            if target[1]
        }
        is_own = port in targets.values() or port in self.known.named_ports(own).values()
        if port in targets and (is_service or not is_own) and targets[port] != port:
            remarks.append(
                f"the Service's port {port[1]} leads to port {targets[port][1]} of {own}"
            )
            port = targets[port]
        return Party(POD, *own), port

    def _other(self, word: str) -> Party | None:
        if word == OUTSIDE:
            return Party(OUTSIDE)
        if word in self._nodes:
            own = _addresses(self._nodes[word])
            both = own & self._facts.api_addresses
            return Party(NODE, name=word, address=min(both or own, default=""))
        if block := _block(word):
            address = str(block.network.network_address if block.is_single else block.network)
            if address in self._caches:
                return Party(NODE, address=address)
            for service in (each for each in self._facts.services if address in each.addresses):
                name = f"{service.namespace}/svc/{service.name}"
                raise Unusable(f"{word} is the address of a Service: name it as {name}")
            if any(is_within(block.network, each) for each in self._ranges):
                raise Unusable(
                    f"{word} is in the pod CIDR, whose addresses change: name a workload"
                )
            return Party(
                NODE if address in self._facts.node_addresses else OUTSIDE, address=address
            )
        return (
            Party(OUTSIDE, domain=domain) if "/" not in word and (domain := _domain(word)) else None
        )

    def _workload(self, word: str) -> Workload:
        namespace, _, name = _parts(word, self._default)
        found = (
            self._named(word)
            or [
                each
                for each in self._names
                if each.namespace == namespace and name.startswith(each.name)
                if name != each.name and _GENERATED.fullmatch(name.removeprefix(each.name))
            ][-1:]
        )
        return _only(word, list({self.known.of(Party(POD, *each)): None for each in found}))

    def _named(self, word: str) -> list[Workload]:
        namespace, kind, name = _parts(word, self._default)
        near = (each for each in {*self._names, *self.known} if each[:2] == (namespace, name))
        return sorted(each for each in near if kind in ("", each.controller))


def _addresses(node: Object) -> set[str]:
    own = Facts()
    own.add_nodes([node])
    return own.node_addresses


def _only(word: str, found: list[Workload]) -> Workload:
    if not found:
        raise Unusable(f"{word}: no workload, pod or Service with a pod has this name")
    if len(found) > 1:
        names = words.few(found, lambda e: f"{e.namespace}/{e.controller.lower()}/{e.name}")
        raise Unusable(f"{word} can be several workloads; name one of {names}")
    return found[0]


def _parts(word: str, default: str) -> tuple[str, str, str]:
    *before, name = word.split("/")
    kind = _KINDS[before.pop()] if before and before[-1] in _KINDS else ""
    if len(before) > 1 or not all((*before, name)):
        raise Unusable(f"{word!r}: use [NAMESPACE/][KIND/]NAME, a node, an address or outside")
    return before[0] if before else default, kind, name


def _domain(word: str) -> str:
    name = as_domain(word.removeprefix("*."))
    return name and "*." * word.startswith("*.") + name


def _block(word: str) -> Block | None:
    with contextlib.suppress(ValueError):
        return Block.of(word)
    return None
