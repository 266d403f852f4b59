"""Derives one policy for each workload from the connections that have worked."""

from __future__ import annotations

import ipaddress
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from weave_cli.record import words
from weave_cli.record.facts import Facts, Port, Running, Service
from weave_cli.record.joining import NODE, OTHER, OUTSIDE, POD, Joined, Link, workload
from weave_cli.record.selectors import Selector, Selectors
from weave_client import Party
from weave_model.workloads import Workload

# With more clients than this, a port of a NodePort or a load balancer counts as public.
_MOST_CLIENTS = 16
# The order of the rules in a policy.
_DNS, _PODS, _API, _NODES, _ANYONE, _OUTSIDE = range(6)


class Pods(NamedTuple):
    """A peer."""

    namespace: str
    selector: Selector


class Block(NamedTuple):
    """A peer."""

    cidr: str
    exceptions: tuple[str, ...] = ()


class _Who(NamedTuple):
    """The other end of a rule."""

    rank: int
    text: str
    peers: tuple[Pods | Block, ...]


@dataclass(slots=True)
class Rule:
    """`links` are its evidence. The rule for DNS may have none."""

    who: str
    peers: list[Pods | Block]
    ports: set[Port]
    links: list[Link]


@dataclass(slots=True)
class Suggestion:
    """One NetworkPolicy for both directions. `remarks` name what it does not allow."""

    workload: Workload
    selector: Selector
    is_running: bool
    ingress: list[Rule] = field(default_factory=list)
    egress: list[Rule] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)


def suggest(
    joined: Joined, facts: Facts, *namespaces: str, with_idle: bool = True
) -> list[Suggestion]:
    """The policies of these namespaces, sorted by workload. An idle one has no link."""
    variants = {**joined.labels, **{name: each.labels for name, each in facts.running.items()}}
    advisor = _Advisor(joined, facts, Selectors(variants))
    incoming, outgoing = (defaultdict[Workload, list[Link]](list) for _ in range(2))
    for link in (*joined.links, *_other_ways(joined.links, facts)):
        incoming[workload(link.destination)].append(link)
        outgoing[workload(link.source)].append(link)
    known = (variants if with_idle else joined.labels).keys() - advisor.nameless
    wanted = sorted(each for each in known if each.namespace in namespaces)
    return [advisor.policy(each, incoming[each], outgoing[each]) for each in wanted]


def _other_ways(links: Iterable[Link], facts: Facts) -> Iterator[Link]:
    """A NodePort of a pod's own node leads to the server at once. To policies, that of another
    node is the node. After a move the pod needs the form that it has not used."""
    behind = [
        (Party(POD, *name), port, node_port)
        for service in facts.services
        if any(service.node_ports)
        for name, running in facts.running.items()
        for port, node_port in service.ports_of(name, running).items()
    ]
    for link in (each for each in links if each.source.kind == POD and each.connections):
        for server, (protocol, number), node_port in behind:
            is_near = NODE in link.via and (link.destination, link.port) == (server, number)
            is_far = link.destination.kind == NODE and link.port == node_port
            if link.protocol == protocol and is_near and node_port:
                yield replace(link, destination=Party(NODE), port=node_port, via=())
            elif link.protocol == protocol and is_far:
                yield replace(link, destination=server, port=number, via=(NODE,))


class _Advisor:
    def __init__(self, joined: Joined, facts: Facts, selectors: Selectors) -> None:
        self._facts = facts
        self._selectors = selectors
        # A selector for such a pod would match future workloads.
        self.nameless = {
            name
            for name, listed in joined.labels.items()
            if name.controller == "Pod" and name not in facts.running and not any(listed)
        }
        self._cluster_ips = {address for each in facts.services for address in each.addresses}
        api = (e for e in facts.services if (e.namespace, e.name) == ("default", "kubernetes"))
        self._api_ips = {address for each in api for address in each.addresses}
        ends = (end for link in joined.links for end in (link.source, link.destination))
        # A node has further addresses, and may be gone.
        seen = {end.address for end in ends if end.kind == NODE and end.address}
        self._nodes = _Who(_NODES, "all nodes (add new ones)", _blocks(facts.node_addresses | seen))
        ranges = sorted(map(ipaddress.ip_network, joined.pod_ranges), key=_by_family)
        self._anyone = tuple(
            Block(everything, tuple(str(each) for each in ranges if each.version == version))
            for version, everything in ((4, "0.0.0.0/0"), (6, "::/0"))
            if any(each.version == version for each in ranges)
        )
        self._resolvers: dict[Workload, tuple[_Who, set[Port]]] = {}
        for service in (each for each in facts.services if each.has_dns):
            for name, running in facts.running.items():
                if ports := service.ports_of(name, running):
                    peer = Pods(name.namespace, Selector(tuple(sorted(service.selector.items()))))
                    numbers = {number for protocol, number in ports if protocol == "UDP"}
                    both = {(protocol, each) for each in numbers for protocol in ("UDP", "TCP")}
                    self._resolvers[name] = _Who(_DNS, "the cluster's DNS", (peer,)), both

    def policy(self, own: Workload, incoming: list[Link], outgoing: list[Link]) -> Suggestion:
        running = self._facts.running.get(own)
        made = Suggestion(own, self._selectors.of(own), is_running=running is not None)
        running = running or Running()
        near = (each for each in self._facts.services if each.namespace == own.namespace)
        services = [(each, ports) for each in near if (ports := each.ports_of(own, running))]
        served = {port for _, ports in services for port in ports}
        hooks = (p for e, p in services if (e.namespace, e.name) in self._facts.webhooks)
        hooked = {port for ports in hooks for port in ports}
        # Nothing blocks the kubelet.
        probes = {e for e in incoming if _is_probe(e, running) and _port(e) not in hooked}
        incoming = [link for link in incoming if link not in probes]
        clients = [link for link in incoming if not self._obstacle(link)]
        crowds = Counter(_port(link) for link in clients if link.source.kind == OUTSIDE)
        made.ingress = _rules(
            (who, link)
            for link in clients
            for exposed in [[e for e, ports in services if e.is_exposed and _port(link) in ports]]
            for who in self._clients(link, exposed, is_public=crowds[_port(link)] > _MOST_CLIENTS)
        )
        made.egress = _rules((self._server(e), e) for e in outgoing if not self._obstacle(e))
        for rule in made.egress:
            # A long answer comes over TCP.
            rule.ports |= {("TCP", 53)} if ("UDP", 53) in rule.ports else set()
        if made.egress:
            self._add_dns(made.egress)
        made.remarks = list(_left_out(incoming, outgoing, self._obstacle))
        if doubtful := sorted({words.port(*_port(e)) for e in probes if _port(e) in served}):
            made.remarks.append(
                f"Calls of the pod's own node to {words.few(doubtful)} count as probes. "
                "If a program of the host's network makes them, allow the nodes."
            )
        return made

    def _obstacle(self, link: Link) -> str:
        is_nameless = not self.nameless.isdisjoint(map(workload, (link.source, link.destination)))
        return _obstacle(link) or ("a former pod without labels" if is_nameless else "")

    def _add_dns(self, rules: list[Rule]) -> None:
        """A pod may have looked its names up before the record began. Its successor must, too."""
        for who, ports in self._resolvers.values():
            if not any(rule.peers == list(who.peers) for rule in rules if rule.who == who.text):
                rules.insert(0, Rule(who.text, list(who.peers), set(), []))
            for rule in (each for each in rules if each.who == who.text):
                rule.ports |= ports

    def _clients(
        self, link: Link, exposed: Sequence[Service], *, is_public: bool
    ) -> Iterator[_Who]:
        """`exposed` are the Services that lead outside clients to its port."""
        source = link.source
        if source.kind == POD:
            yield self._pods(workload(source))
            # kube-proxy masquerades a pod that calls a NodePort or a load balancer on another node.
            if any(
                each == NODE or (exposed and each not in self._cluster_ips) for each in link.via
            ):
                yield self._nodes
            return
        if shared := [each.name for each in exposed if is_public or not each.is_local]:
            text = f"each client of the Service {min(shared)} that is no pod, through any node"
            yield _Who(_ANYONE, text, self._anyone)
        elif source.kind == NODE:
            yield self._nodes
        elif not source.address:
            yield _Who(_ANYONE, "more clients than the record lists: all but pods", self._anyone)
        elif source.address in self._facts.api_addresses:
            yield _Who(_API, "the API server", _blocks(self._facts.api_addresses))
        else:
            yield _Who(_OUTSIDE, "", _blocks([source.address]))

    def _server(self, link: Link) -> _Who:
        target, facts = link.destination, self._facts
        if target.kind == POD:
            who, ports = self._resolvers.get(workload(target), (None, set()))
            is_dns = (link.protocol, link.port) in ports
            return who if who and is_dns else self._pods(workload(target))
        is_api = target.address in facts.api_addresses and link.port in facts.api_ports
        if facts.api_addresses and (is_api or self._api_ips.intersection(link.via)):
            return _Who(_API, "the API server", _blocks({*facts.api_addresses, target.address}))
        if target.kind == NODE:
            return self._nodes
        return _Who(_OUTSIDE, target.domain, _blocks([target.address]))

    def _pods(self, other: Workload) -> _Who:
        return _Who(_PODS, str(other), (Pods(other.namespace, self._selectors.of(other)),))


def _port(link: Link) -> Port:
    return link.protocol, link.port


def _is_probe(link: Link, running: Running) -> bool:
    """Any program of the pod's node looks the same if it calls a port that is probed."""
    return link.is_like_probe and (running.probed is None or link.port in running.probed)


def _obstacle(link: Link) -> str:
    """Why no rule allows a link. Empty: one does."""
    if not link.connections:
        return "was blocked" if link.blocked else "got no answer"
    if link.is_allowed is False:
        return "a policy denies it now"
    if link.destination.kind == OTHER:
        return "too many destinations"
    if not all(end.kind in (POD, NODE, OUTSIDE) for end in (link.source, link.destination)):
        return "no pod is known at the address"
    return "" if link.protocol else "a NetworkPolicy cannot allow it"


def _left_out(
    incoming: Sequence[Link], outgoing: Sequence[Link], obstacle: Callable[[Link], str]
) -> Iterator[str]:
    """A blocked client is a matter of the client's policy, so a port scan fills no other."""
    listed: defaultdict[str, list[str]] = defaultdict(list)
    for link in outgoing:
        if reason := obstacle(link):
            listed[reason].append(f"to {words.place(link.destination, link.protocol, link.port)}")
    for link in incoming:
        if (reason := obstacle(link)) and (link.connections or link.protocol == "UDP"):
            port = words.port(link.protocol, link.port)
            listed[reason].append(f"from {words.party(link.source)} to {port}")
    for reason, texts in sorted(listed.items()):
        yield f"Not allowed ({reason}): {words.few(texts)}"


def _rules(found: Iterable[tuple[_Who, Link]]) -> list[Rule]:
    """One for each other end. Addresses outside with the same name and ports share one."""
    by_end: defaultdict[_Who, list[Link]] = defaultdict(list)
    for who, link in found:
        by_end[who].append(link)
    rules: dict[tuple[object, ...], Rule] = {}
    for who, links in sorted(by_end.items(), key=lambda item: _order(item[0])):
        ports = {(link.protocol, link.port) for link in links}
        key = (who.text, frozenset(ports)) if who.rank == _OUTSIDE else who
        rule = rules.setdefault(key, Rule(who.text or "outside", [], ports, []))
        rule.peers += who.peers
        rule.links += links
    return list(rules.values())


def _order(who: _Who) -> tuple[object, ...]:
    blocks = (ipaddress.ip_network(each.cidr) for each in who.peers if isinstance(each, Block))
    return who.rank, who.text, list(map(_by_family, blocks))


def _blocks(addresses: Iterable[str]) -> tuple[Block, ...]:
    networks = sorted(map(ipaddress.ip_network, addresses), key=_by_family)
    return tuple(Block(str(each)) for each in networks)


def _by_family(network: ipaddress.IPv4Network | ipaddress.IPv6Network) -> tuple[int, int]:
    return network.version, int(network.network_address)
