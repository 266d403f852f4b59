"""Derives what the next pods of each workload need, from the record and the cluster's objects."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import product
from typing import NamedTuple

from weave_cli.console.failure import Unusable
from weave_cli.policies.record.facts import Facts, Port, Running, Service
from weave_cli.policies.record.joining import NODE, OTHER, OUTSIDE, POD, Joined, Link
from weave_cli.policies.suggest.policies import EGRESS, INGRESS, Block, End, Policies, is_within
from weave_cli.policies.suggest.selectors import Selector
from weave_cli.policies.suggest.workloads import SERVICE_LB, Workloads
from weave_client import Party
from weave_model.workloads import Workload

# The order of the rules in a policy.
DNS, PODS, API, NODES, ANYONE, ADDRESSES = range(6)
API_TITLE, NODES_TITLE = "The API server", "The nodes"
_CACHE_TITLE = "The DNS cache on the node"
# Stands for each pod of each namespace.
ANY_POD = Workload("", "", "")
# With more clients than this, a port counts as public although they keep their addresses.
_MOST_CLIENTS = 16
# A managed control plane calls webhooks through these pods of kube-system.
_TUNNEL = "konnectivity-agent"
_DNS_PORTS = ("UDP", 53), ("TCP", 53)


class Who(NamedTuple):
    """The other end of a rule. The title of outside addresses is their domain name."""

    rank: int
    ends: tuple[End, ...]
    title: str = ""
    # That of a Service, in place of the workload's own.
    selector: Selector | None = None


class Need(NamedTuple):
    """`link` is its evidence. None: the cluster declares it."""

    direction: str
    who: Who
    port: Port
    link: Link | None = None
    # Why it gets no rule. It still keeps a rule that exists.
    obstacle: str = ""


@dataclass(frozen=True, slots=True)
class Subnets:
    """Where the next node, and the next API server, will be."""

    nodes: tuple[Block, ...] = ()
    control_plane: tuple[Block, ...] = ()


class Advisor:
    """`present` are the policies that exist."""

    def __init__(self, joined: Joined, facts: Facts, present: Policies, subnets: Subnets) -> None:
        self._facts, self._present = facts, present
        self._known = known = present.known
        self._ranges = _blocks(joined.pod_ranges)
        for subnet in (each.network for each in (*subnets.nodes, *subnets.control_plane)):
            if any(is_within(subnet, each.network) for each in self._ranges):
                raise Unusable(f"{subnet} is in the pod CIDR: give the subnet of the machines")
        self._cluster_ips = {address for each in facts.services for address in each.addresses}
        api = (e for e in facts.services if (e.namespace, e.name) == ("default", "kubernetes"))
        self._api_ips = {address for each in api for address in each.addresses}
        ends = (end for link in joined.links for end in (link.source, link.destination))
        # A node has further addresses, and may be gone.
        self._caches = dns_caches(joined, facts)
        seen = {end.address for end in ends if end.kind == NODE and end.address} - self._caches
        nodes = self._widened(facts.node_addresses | seen, subnets.nodes, subnets.nodes)
        self.nodes = Who(NODES, nodes, NODES_TITLE)
        self._subnets = subnets
        versions = {each.network.version for each in self._ranges}
        everything = (Block.of(each) for each in ("0.0.0.0/0", "::/0"))
        self.anyone = tuple(
            self._without_pods(e) for e in everything if e.network.version in versions
        )
        self._resolvers = _declared_resolvers(known)
        is_known = self._resolvers or self._caches
        self._guessed = {} if is_known else _recorded_resolver(joined.links, known)
        self._resolvers |= self._guessed
        self._tunnels = [e for e in known.running if e[:2] == ("kube-system", _TUNNEL)]
        self._working = {_call(link) for link in joined.links if link.connections}
        self._links: defaultdict[tuple[str, Workload], list[Link]] = defaultdict(list)
        for link in (*without_named(joined.links, joined.links), *_other_ways(joined.links, known)):
            self._links[INGRESS, known.of(link.destination)].append(link)
            self._links[EGRESS, known.of(link.source)].append(link)

    def needs(self, own: Workload) -> list[Need]:
        """In both directions."""
        incoming = [e for e in self._links[INGRESS, own] if not self.is_probe(own, e)]
        found = [*self.of_server(own, incoming), *self.of_client(self._links[EGRESS, own])]
        for port in self._hooked(own):
            callers = self.nodes, self._api(), *(Who(PODS, (each,)) for each in self._tunnels)
            found += (Need(INGRESS, who, port) for who in callers)
        if own in self._resolvers:
            for port, who in product(self._resolvers[own][1], (Who(DNS, (ANY_POD,)), self.nodes)):
                # A guess is no reason to admit clients that a present policy keeps out.
                if own not in self._guessed or self._is_open(own, INGRESS, who.ends, port):
                    found.append(Need(INGRESS, who, port))
            # Each node may name other upstream resolvers, and the cache hides them from the record.
            if self._is_open(own, EGRESS, self.anyone, _DNS_PORTS[0]):
                found += (Need(EGRESS, Who(ANYONE, self.anyone), port) for port in _DNS_PORTS)
        return found

    def dns(self) -> list[Need]:
        """A pod may have looked its names up before the record began. Its successor must, too."""
        caches = ((_cache(each), _DNS_PORTS) for each in sorted(self._caches))
        resolvers = *self._resolvers.values(), *caches
        return [Need(EGRESS, who, port) for who, ports in resolvers for port in ports]

    def about_dns(self) -> Iterator[str]:
        """Yields a remark unless kube-system declares the cluster's DNS."""
        for each in self._guessed:
            yield (
                f"DNS: kube-system has no Service with port 53 and pods, so the rules for DNS lead "
                f"to {each}, which the most workloads have asked."
            )
        if not self.dns():
            yield (
                "DNS: neither kube-system nor the record has DNS pods, so only recorded lookups "
                "have a rule. Add others with `policy allow FROM SERVER 53/udp`."
            )

    def is_allowed_again(self, link: Link) -> bool:
        """Whether a call to the API server gets a rule although the policies lack one now.

        Without `strictNodeEgress` it has passed them, as long as its pod ran on that node.
        """
        is_denied = link.is_allowed is False and link.lacks_rule
        return is_denied and link.is_to_own_node and self._is_api(link)

    def links(self, own: Workload, direction: str) -> Sequence[Link]:
        """Those that the record has, also with the way that they take after a move of the pod."""
        return self._links[direction, own]

    def is_probe(self, own: Workload, link: Link) -> bool:
        """Nothing blocks the kubelet. Any program of the pod's node looks the same if it calls a
        port that is probed."""
        probed = self._known.running.get(own, Running()).probed
        is_like = link.is_like_probe and (probed is None or link.port in probed)
        return is_like and _port(link) not in self._hooked(own)

    def of_client(self, links: Iterable[Link]) -> list[Need]:
        """The egress for these links of one workload."""
        found = []
        for link in links:
            need = Need(EGRESS, self._server(link), _port(link), link, self._obstacle(link))
            found.append(need)
            if need.port == _DNS_PORTS[0]:
                # A long answer comes over TCP.
                found.append(need._replace(port=_DNS_PORTS[1]))
        obstacle = "" if any(not need.obstacle for need in found) else "no call needs it"
        return found + [need._replace(obstacle=obstacle) for need in self.dns()]

    def of_server(self, own: Workload, links: Sequence[Link]) -> Iterator[Need]:
        """The ingress for these links."""
        visits = [e for e in links if e.source.kind == OUTSIDE and not self._obstacle(e)]
        crowds = Counter(map(_port, visits))
        public = {port for port, count in crowds.items() if count > _MOST_CLIENTS}
        public |= {_port(e) for e in visits if _is_global(e.source)}
        services = [each for each in self._known.services(own) if each[0].is_exposed]
        for link in links:
            port, obstacle = _port(link), self._obstacle(link)
            exposed = [service for service, ports in services if port in ports]
            for who in self._clients(own, link, exposed, is_public=port in public):
                yield Need(INGRESS, who, port, link, obstacle)

    def _hooked(self, own: Workload) -> list[Port]:
        return [
            target
            for service, _ in self._known.services(own)
            for target, port in zip(
                service.targets_in(self._known.running[own]), service.ports, strict=True
            )
            if (service.namespace, service.name, port) in self._facts.webhooks and target[1]
        ]

    def _obstacle(self, link: Link) -> str:
        # One of several names of an address may have got no share of its connections.
        is_sharing = not (link.blocked or link.unanswered) and _call(link) in self._working
        if not link.connections and not is_sharing:
            return "was blocked" if link.blocked else "got no answer"
        if link.is_allowed is False and not self.is_allowed_again(link):
            return "a policy denies it now"
        if link.destination.kind == OTHER:
            return "" if link.destination.domain else "too many destinations"
        ends = link.source, link.destination
        if not all(end.kind in (POD, NODE, OUTSIDE) for end in ends):
            return "no pod is known at the address"
        if not self._known.nameless.isdisjoint(map(self._known.of, ends)):
            return "a former pod without labels"
        return "" if link.protocol else "a NetworkPolicy cannot allow it"

    def _clients(
        self, own: Workload, link: Link, exposed: Sequence[Service], *, is_public: bool
    ) -> Iterator[Who]:
        """`exposed` are the Services that lead outside clients to its port."""
        source, port = link.source, _port(link)
        if source.kind == POD:
            yield Who(PODS, (self._known.of(source),))
            # kube-proxy masquerades a pod that calls a NodePort or a load balancer on another node.
            if any(e == NODE or (exposed and e not in self._cluster_ips) for e in link.via):
                yield self.nodes
            return
        if source.kind not in (NODE, OUTSIDE):
            yield Who(ADDRESSES, ())
            return
        running = self._known.running.get(own, Running())
        # With the policy Cluster, a client may enter at any node.
        is_shared = any(not each.is_local for each in exposed)
        is_shared |= any(SERVICE_LB in labels for labels in running.labels)
        is_visit = source.kind == OUTSIDE and source.address not in self._facts.api_addresses
        is_next_one = port in running.host_ports or (exposed and is_public) or not source.address
        ranges = _blocks(cidr for each in exposed for cidr in each.source_ranges)
        is_admitted = source.address and any(e.contains(Block.of(source.address)) for e in ranges)
        if is_visit and is_admitted and not is_shared:
            wide = Who(ANYONE, tuple(map(self._without_pods, ranges)))
        else:
            wide = Who(ANYONE, self.anyone if is_shared or (is_visit and is_next_one) else ())
        # If a present policy allows only certain clients, the new rule must not allow all.
        is_listed = source.kind == NODE or (
            source.address and self._present.hits(own, INGRESS, Block.of(source.address), port)
        )
        if wide.ends and (not is_listed or self._is_open(own, INGRESS, wide.ends, port)):
            yield wide
        elif source.kind == NODE:
            yield self.nodes
        elif source.address in self._facts.api_addresses:
            yield self._api()
        else:
            yield Who(ADDRESSES, _blocks(filter(None, [source.address])))

    def _is_open(self, own: Workload, direction: str, ends: Sequence[End], port: Port) -> bool:
        allowed = (self._present.hits(own, direction, end, port) for end in ends)
        return not self._present.isolating(own, direction) or all(allowed)

    def _server(self, link: Link) -> Who:
        target = link.destination
        if target.kind == POD:
            who, ports = self._resolvers.get(self._known.of(target), (None, []))
            return who if who and _port(link) in ports else Who(PODS, (self._known.of(target),))
        if self._is_api(link):
            return self._api(target.address)
        if target.address in self._caches:
            return _cache(target.address)
        if target.kind == NODE:
            return self.nodes
        if target.kind == OTHER and target.domain:
            # The name has had more addresses than the record lists.
            return Who(ADDRESSES, (target.domain,), target.domain)
        return Who(ADDRESSES, _blocks(filter(None, [target.address])), target.domain)

    def _is_api(self, link: Link) -> bool:
        facts = self._facts
        is_known = link.destination.address in facts.api_addresses and link.port in facts.api_ports
        return is_known or bool(facts.api_addresses and self._api_ips.intersection(link.via))

    def _api(self, *former: str) -> Who:
        given, addresses = self._subnets, {*self._facts.api_addresses, *former}
        subnets = given.control_plane or given.nodes
        return Who(API, self._widened(addresses, subnets, given.control_plane), API_TITLE)

    def _widened(
        self, addresses: Iterable[str], subnets: Sequence[Block], always: Sequence[Block]
    ) -> tuple[Block, ...]:
        """Each address, or the subnet that has it."""
        found = (next((e for e in subnets if e.contains(one)), one) for one in _blocks(addresses))
        return tuple(map(self._without_pods, sorted({*found, *always}, key=lambda e: e.order)))

    def _without_pods(self, block: Block) -> Block:
        inside = (e.network for e in self._ranges if is_within(e.network, block.network))
        return Block(block.network, tuple(each for each in inside if each != block.network))


def _declared_resolvers(known: Workloads) -> dict[Workload, tuple[Who, list[Port]]]:
    return {
        name: _resolver(name, [n for protocol, n in ports if protocol == "UDP"], service)
        for name in known.running
        if name.namespace == "kube-system"
        for service, ports in known.services(name)
        if service.has_dns
    }


def _recorded_resolver(
    links: Iterable[Link], known: Workloads
) -> dict[Workload, tuple[Who, list[Port]]]:
    """It has answered the most workloads on UDP 53, or behind that port of a Service.

    There is none if as many workloads have asked servers that are no pods.
    """
    clients: defaultdict[tuple[Workload, int], set[Workload]] = defaultdict(set)
    elsewhere = set()
    for link in (each for each in links if each.connections and each.protocol == "UDP"):
        if link.destination.kind == POD:
            clients[known.of(link.destination), link.port].add(known.of(link.source))
        elif link.port == 53:
            elsewhere.add(known.of(link.source))
    # The DNS pods themselves ask their upstream resolvers.
    popular = (e for e in clients if len(clients[e]) > len(elsewhere) - (e[0] in elsewhere))
    for name, number in sorted(popular, key=lambda each: (-len(clients[each]), each)):
        for service, _ in known.services(name):
            ways = zip(service.ports, service.targets_in(known.running[name]), strict=True)
            if (53, ("UDP", number)) in ways:
                return {name: _resolver(name, [number], service)}
        if number == 53:
            return {name: (Who(DNS, (name,)), list(_DNS_PORTS))}
    return {}


def _resolver(name: Workload, numbers: Sequence[int], service: Service) -> tuple[Who, list[Port]]:
    who = Who(DNS, (name,), selector=Selector(tuple(sorted(service.selector.items()))))
    return who, [(protocol, number) for number in numbers for protocol in ("TCP", "UDP")]


def dns_caches(joined: Joined, facts: Facts) -> set[str]:
    """The addresses that each node has for a DNS cache: link-local ones, or a ClusterIP."""
    cluster_ips = {address for each in facts.services if each.has_dns for address in each.addresses}
    asked = (link.destination for link in joined.links if _port(link) in _DNS_PORTS)
    return facts.dns_caches | {
        address
        for address in {end.address for end in asked if end.kind == NODE and end.address}
        if address in cluster_ips or Block.of(address).network.is_link_local
    }


def _cache(address: str) -> Who:
    return Who(DNS, _blocks([address]), _CACHE_TITLE)


def without_named(links: Iterable[Link], record: Iterable[Link]) -> list[Link]:
    """A pod may have looked a name up before the record began. So this leaves out the links to a
    bare address whose name a later link of the record has."""
    named = [link for link in record if link.destination.domain and link.connections]
    last = {_call(link): link.last for link in sorted(named, key=lambda each: each.last)}
    return [
        link
        for link in links
        if link.destination.domain or _call(link) not in last or last[_call(link)] < link.last
    ]


def _call(link: Link) -> tuple[object, ...]:
    return link.source, link.destination.address, *_port(link)


def _other_ways(links: Iterable[Link], known: Workloads) -> Iterator[Link]:
    """A NodePort of a pod's own node leads to the server at once. To policies, that of another
    node is the node. After a move the pod needs the form that it has not used."""
    node_ports: defaultdict[tuple[Workload, Port], list[int]] = defaultdict(list)
    servers: defaultdict[Port, list[tuple[Workload, int]]] = defaultdict(list)
    for name in known.running:
        for port, at in (each for _, ports in known.services(name) for each in ports.items()):
            if at:
                node_ports[name, port].append(at)
                servers[port[0], at].append((name, port[1]))
    for link in (each for each in links if each.source.kind == POD and each.connections):
        if link.destination.kind == NODE:
            for server, number in servers[_port(link)]:
                yield replace(link, destination=Party(POD, *server), port=number, via=(NODE,))
        elif NODE in link.via:
            for at in node_ports[known.of(link.destination), _port(link)]:
                yield replace(link, destination=Party(NODE), port=at, via=())


def _is_global(client: Party) -> bool:
    return bool(client.address) and Block.of(client.address).network.is_global


def _port(link: Link) -> Port:
    return link.protocol, link.port


def _blocks(addresses: Iterable[str]) -> tuple[Block, ...]:
    return tuple(sorted(set(map(Block.of, addresses)), key=lambda each: each.order))
