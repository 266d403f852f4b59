"""Plans the part of the kernel's state that the option `egress` needs (docs/adr/0028).

What depends on an unknown document or an unknown ring stays as it was, also over a restart of the
router. So packets pass while gossip or ipam is down.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from weave_model.attachment import Workload
from weave_model.egress import Entry
from weave_model.metadata_services import METADATA_SERVICES
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_router.core.planner import routes, sets
from weave_router.core.planner.inputs import Inputs, Share
from weave_router.core.rules.connections import Connection, Masquerade
from weave_router.core.rules.wireguard import Encryption
from weave_router.core.state import EGRESS_TABLES, Element, KernelState, Route, RouteKind, Rule
from weave_router.core.underlay import DeviceAddress, SourceRule
from weave_router.features.egress.core import exits as egress_exits
from weave_router.features.egress.core import gateways as egress_gateways
from weave_router.features.egress.core import rules
from weave_router.features.egress.core import slots as egress_slots
from weave_router.features.egress.core.exits import PREFERENCE
from weave_router.features.egress.core.gateways import Contact, Document, Gateway, Selection, Way
from weave_router.features.egress.core.slots import Slots

# The slot of an entry, and a family.
Key = tuple[int, Family]
_BACK_TABLE = EGRESS_TABLES[-1]
_UNIQUE_LOCAL = Prefix.parse("fc00::/7")


@dataclass(frozen=True, slots=True)
class Facts:
    """What the plan depends on, besides the inputs of the router."""

    # The workload of each address of a pod of this node.
    pods: Mapping[Prefix, Workload]
    devices: Sequence[DeviceAddress]
    # Those of other nodes. None: gossip has not sent them yet.
    documents: Mapping[PeerName, Document] | None
    # Missing peers are down.
    ways: Mapping[PeerName, Way]
    source_rules: Sequence[SourceRule] = ()


@dataclass(frozen=True, slots=True)
class Decision:
    """What this node does for the entries."""

    share: Share = field(default_factory=Share)
    pods: Selection = field(default_factory=dict)
    guests: Selection = field(default_factory=dict)
    # The egress addresses on this node, and those that can be used at all.
    held: frozenset[Prefix] = frozenset()
    reserved: frozenset[Prefix] = frozenset()
    holders: Mapping[Prefix, Sequence[PeerName]] = field(default_factory=dict)
    gateways: Mapping[Key, Gateway | None] = field(default_factory=dict)
    # The relays on the way to the gateways of this node's pods.
    relays: frozenset[PeerName] = frozenset()
    # The serials of the documents whose pods may pass here.
    served: Mapping[PeerName, int] = field(default_factory=dict)
    # The selectors without a gateway that may get one in a moment, as after a start.
    searching: frozenset[str] = frozenset()
    entries: Slots = field(default_factory=dict)


class Planner:
    """Remembers the gateways in use, and what the previous process left in the kernel."""

    def __init__(self, entries: Sequence[Entry], found: KernelState) -> None:
        self._entries = egress_slots.assign(entries, found.sets.keys())
        self._selectors = {entry.selector: entry for entry in entries}
        self._known: Selection = {
            address: frozenset(
                selector
                for selector in self._selectors
                if address in found.sets.get(rules.set_of(selector, address.family), ())
            )
            for address in sets.addresses(rules.ALL, found.sets)
        }
        self._gateways: dict[Key, Gateway | None] = {}
        self._found = {
            (route.table - EGRESS_TABLES[0], route.destination.family): route
            for route in found.routes
            if route.table in EGRESS_TABLES and route.destination.length == 0
        }

    def follow(self, entries: Sequence[Entry]) -> None:
        """Takes a new value of the option. Entries that stay keep their slots and gateways."""
        before = egress_slots.notes(self._entries)
        self._entries = egress_slots.assign(entries, before)
        self._selectors = {entry.selector: entry for entry in entries}
        kept = {n for n, entry in self._entries.items() if egress_slots.note(n, entry) in before}
        self._gateways = {key: each for key, each in self._gateways.items() if key[0] in kept}
        self._found = {key: each for key, each in self._found.items() if key[0] in kept}
        self._known = {a: names.intersection(self._selectors) for a, names in self._known.items()}

    def selectors_of(self, pod: Workload) -> frozenset[str]:
        """The selectors that fit a pod."""
        return frozenset(name for name, entry in self._selectors.items() if entry.selects(pod))

    def forget(self, addresses: Iterable[Prefix]) -> None:
        """The pod with these addresses is gone, so the next one inherits nothing."""
        gone = set(addresses)
        self._known = {a: names for a, names in self._known.items() if a not in gone}

    def plan(self, inputs: Inputs, facts: Facts) -> Decision:
        """The decision for these facts. Equal facts give the same one again."""
        options, documents = inputs.options, facts.documents or {}
        own, families = options.name, [each.family for each in routes.universes(inputs)]
        nodes = {*options.underlay, *(a for p in (inputs.paths or {}).values() for a in p.underlay)}
        reserved = frozenset(a for e in self._entries.values() for a in e.addresses) - nodes
        held = reserved & {each.address for each in facts.devices if each.is_usable}
        claimed = egress_gateways.holders(documents)
        holders = {a: [own] * (a in held) + claimed.get(a, []) for a in reserved}
        pods = self._pods(facts)
        guests, served = self._guests(inputs, facts, held)
        relayed = {a for each in documents.values() if own in each.relays for a in each.pods}
        is_blind = facts.documents is None
        in_use = _uses(pods) | _uses({a: n for a, n in guests.items() if is_blind or a in relayed})
        tables: dict[Key, Route] = {}
        for number, entry in self._entries.items():
            for family in filter(entry.concerns, families):
                key, is_used = (number, family), (entry.selector, family) in in_use
                route = self._choose(key, inputs, facts, holders, is_used=is_used)
                if route and is_used:
                    tables[key] = route
        self._known = {**guests, **pods}
        copies, by_source = self._exits(inputs, facts, held)
        situation = _situation(inputs, facts, self._entries, reserved, held, by_source)
        ways = [*_with_exits(inputs, tables.values()), *_ways_back(inputs, guests)]
        of_pods = _uses(pods)
        return Decision(
            Share(
                rules.addition(situation),
                self._sets(families),
                frozenset(ways),
                frozenset(map(_rule, ways)).union(copies),
                egress_exits.switches(by_source, facts.devices),
            ),
            pods,
            guests,
            held,
            reserved,
            holders,
            dict(self._gateways),
            frozenset(
                gateway.via
                for (number, family), gateway in self._gateways.items()
                if gateway and gateway.via and (self._entries[number].selector, family) in of_pods
            ),
            served,
            frozenset(self._searching(facts, holders)),
            self._entries,
        )

    def _exits(
        self, inputs: Inputs, facts: Facts, held: frozenset[Prefix]
    ) -> tuple[list[Rule], dict[Prefix, int]]:
        """The copies of the host's policy rules, and `Situation.routed_by_source`."""
        copies, by_source, universes = list[Rule](), {}, list(routes.universes(inputs))
        for number, entry in self._entries.items():
            for family in (each.family for each in universes):
                used = next((a for a in entry.addresses if a in held and a.family is family), None)
                if used is None:
                    continue
                if found := list(egress_exits.copies(number, used, facts.source_rules, universes)):
                    copies += found
                    by_source[used] = number
        return copies, by_source

    def _pods(self, facts: Facts) -> Selection:
        """After a loss of its store the router may lack names of pods. These stay as found."""
        nameless = (a for a, pod in facts.pods.items() if not pod.namespace and self._entries)
        return {a: self._known[a] for a in nameless if a in self._known} | {
            address: names
            for address, pod in facts.pods.items()
            if (names := self.selectors_of(pod))
        }

    def _guests(
        self, inputs: Inputs, facts: Facts, held: frozenset[Prefix]
    ) -> tuple[Selection, dict[PeerName, int]]:
        """The guests, and `Decision.served`.

        Any node may have to relay answers, so all know the pods of a node that needs a relay.
        """
        documents, rings = facts.documents or {}, inputs.rings or {}

        def owner(address: Prefix) -> PeerName | None:
            ring = rings.get(address.family)
            return ring.owner_of(address) if ring else None

        guests = {
            address: names
            for address, names in self._known.items()
            if names and address not in facts.pods
            if (peer := owner(address)) != inputs.options.name and peer not in documents
            if peer or address.family not in rings
        }
        of_held = {e.selector for e in self._entries.values() if not held.isdisjoint(e.addresses)}
        served = {}
        for peer, document in documents.items():
            wanted = set(self._selectors) if document.relays else of_held
            pods = document.pods.items() if wanted else ()
            asked = {address: names & wanted for address, names in pods if names & wanted}
            owned = {a: names for a, names in asked.items() if owner(a) == peer}
            guests |= {a: names for a, names in owned.items() if a not in facts.pods}
            # The document may be faster than the ring.
            if owned and len(owned) == len(asked):
                served[peer] = document.serial
        return guests, served

    def _searching(
        self, facts: Facts, holders: Mapping[Prefix, Sequence[PeerName]]
    ) -> Iterator[str]:
        for (number, family), gateway in self._gateways.items():
            entry = self._entries[number]
            addresses = [each for each in entry.addresses if each.family is family]
            ways = (facts.ways.get(peer) for a in addresses for peer in holders.get(a, ()))
            is_unprobed = any(w and w.contact is Contact.UNKNOWN and not w.via for w in ways)
            is_early = facts.documents is None or is_unprobed
            if addresses and not gateway and is_early:
                yield entry.selector

    def _choose(
        self,
        key: Key,
        inputs: Inputs,
        facts: Facts,
        holders: Mapping[Prefix, Sequence[PeerName]],
        *,
        is_used: bool,
    ) -> Route | None:
        """Notes the gateway, and returns the default route to it. None: it is this node."""
        (number, family), own = key, inputs.options.name
        entry, found = self._entries[number], self._found.get(key)
        addresses = [each for each in entry.addresses if each.family is family]
        before = self._gateways.get(key)
        if found and found.gateway:
            if inputs.paths is None:
                return found
            hops = {
                r.gateway: p for p in inputs.paths if (r := _route(inputs, p, found.destination))
            }
            before = Gateway(hops[found.gateway], None) if found.gateway in hops else None
        elif key not in self._gateways and not found:
            # Pods without a table have left by this node.
            before = Gateway(own, None) if (entry.selector, family) in _uses(self._known) else None
        self._found.pop(key, None)
        ways = {p: facts.ways.get(p, Way(Contact.DOWN)) for ps in holders.values() for p in ps}
        ways[own] = Way(Contact.UP)
        is_unheard = (
            before is not None
            and before.peer not in (own, *(facts.documents or ()))
            and facts.ways.get(before.peer, Way(Contact.DOWN)).contact is not Contact.DOWN
        )
        chosen = egress_gateways.choose(addresses, holders, ways, before if is_used else None)
        if is_unheard and is_used and (chosen is None or facts.documents is None):
            chosen = before
        self._gateways[key] = chosen
        everything, table = Prefix(family, 0, 0), EGRESS_TABLES[number]
        if chosen and chosen.peer == own:
            return None
        route = _route(inputs, chosen.peer, everything) if chosen else None
        return replace(route or Route(everything, RouteKind.UNREACHABLE), table=table)

    def _sets(self, families: Iterable[Family]) -> dict[str, frozenset[Element]]:
        found: dict[str, set[Element]] = {n: set() for n in egress_slots.notes(self._entries)}
        for family in families:
            names = {selector: rules.set_of(selector, family) for selector in self._selectors}
            found |= {name: set() for name in names.values()}
            found[f"{rules.ALL}{family}"] = {a for a in self._known if a.family is family}
            for address, selectors in self._known.items():
                for selector in selectors if address.family is family else ():
                    found[names[selector]].add(address)
        return {name: frozenset(elements) for name, elements in found.items()}


class Judge:
    """Decides about connections as the rules of a decision do."""

    def __init__(
        self, decision: Decision, inputs: Inputs, facts: Facts, peers: frozenset[Prefix]
    ) -> None:
        """`peers`: their addresses in the kernel's sets."""
        self._decision, self._options = decision, inputs.options
        self._own = frozenset(each.address for each in facts.devices)
        self._nodes = peers | self._own
        self._inside = (*routes.universes(inputs), *_inside(inputs, decision.reserved))
        self._masquerade = Masquerade(
            tuple(routes.universes(inputs)), tuple(facts.pods), unmasqueraded=_seeing(inputs)
        )

    def entry_for(self, source: Prefix, destination: Prefix) -> int | None:
        """The slot of the entry for a connection. None: none applies."""
        selectors = self._decision.pods.get(source) or self._decision.guests.get(source) or ()
        if destination in self._nodes or any(n.contains(destination) for n in self._inside):
            return None
        entries = self._decision.entries.items()
        fitting = (n for n, e in entries if e.selector in selectors and e.leads_to(destination))
        return next(fitting, None)

    def is_outdated(self, connection: Connection) -> bool:
        """Whether its source NAT differs from that of a new connection, so its packets are dropped.

        Without its entry in conntrack, UDP goes on, and the server resets TCP.
        """
        decision, source, seen = self._decision, connection.source, connection.reply_destination
        target = connection.reply_source
        # For a Service, the endpoint decides. A gateway translates no destination of a guest.
        is_refused = connection.destination != target and source not in decision.pods
        number = None if is_refused else self.entry_for(source, target)
        if number is None:
            is_of_pod = any(each.contains(source) for each in self._masquerade.universes)
            has_address = is_of_pod and seen in decision.reserved
            return has_address or self._masquerade.lacks(connection, self._own)
        gateway = decision.gateways.get((number, source.family))
        if source in decision.pods and not (gateway and gateway.peer == self._options.name):
            return seen != source
        addresses = decision.entries[number].addresses
        return seen not in decision.held.intersection(addresses)


def _uses(pods: Selection) -> set[tuple[str, Family]]:
    return {(name, address.family) for address, names in pods.items() for name in names}


def _route(inputs: Inputs, peer: PeerName, destination: Prefix) -> Route | None:
    """Always through a tunnel: without one, the network would see a pod send to the outside."""
    return routes.through_tunnel(inputs.paths or {}, peer, destination)


def _with_exits(inputs: Inputs, defaults: Iterable[Route]) -> Iterator[Route]:
    """Answers have the mark, too, and must find their pod in the other tables."""
    for route in defaults:
        yield route
        for universe in routes.universes(inputs):
            if universe.family is route.destination.family:
                yield Route(universe, RouteKind.THROW, route.table)


def _ways_back(inputs: Inputs, guests: Selection) -> Iterator[Route]:
    """Routes through the tunnel to guests that other packets reach without one."""
    ring = (inputs.rings or {}).get(Family.IPV4)
    if not inputs.options.settings.direct or ring is None:
        return
    owners = {ring.owner_of(address) for address in guests if address.family is Family.IPV4}
    for peer, blocks in routes.blocks_by_owner({Family.IPV4: ring}).items():
        if peer in owners:
            found = (_route(inputs, peer, block) for block in blocks)
            yield from (replace(route, table=_BACK_TABLE) for route in found if route)


def _rule(route: Route) -> Rule:
    number = route.table - EGRESS_TABLES[0]
    mark = rules.BACK_MARK if route.table == _BACK_TABLE else rules.routed_mark(number)
    return Rule(PREFERENCE, route.table, Prefix(route.destination.family, 0, 0), mark)


def _situation(
    inputs: Inputs,
    facts: Facts,
    entries: Slots,
    reserved: frozenset[Prefix],
    held: frozenset[Prefix],
    by_source: Mapping[Prefix, int],
) -> rules.Situation:
    options = inputs.options
    return rules.Situation(
        options.settings,
        entries,
        egress_slots.notes(entries),
        [each.family for each in routes.universes(inputs)],
        Encryption(options.wireguards, is_process=options.encrypts_by_process).tunnels,
        _seeing(inputs),
        _inside(inputs, reserved),
        reserved,
        held,
        list(_substitutes(facts.devices, reserved, options.underlay)),
        by_source,
    )


def _seeing(inputs: Inputs) -> tuple[Prefix, ...]:
    return *inputs.options.settings.non_masquerade_cidrs, *inputs.options.old.ranges


def _inside(inputs: Inputs, reserved: Iterable[Prefix]) -> list[Prefix]:
    """An egress address is that of a node. A gateway would get its own machine's credentials."""
    return [*rules.NOT_FORWARDED, *METADATA_SERVICES, *inputs.options.old.ranges, *sorted(reserved)]


def _substitutes(
    devices: Sequence[DeviceAddress], reserved: frozenset[Prefix], underlay: Sequence[Prefix]
) -> Iterator[rules.Substitute]:
    """What the masquerade would choose without the egress addresses: an address in the network of
    the next hop, otherwise the first one of the device."""
    rivals = (d for d in devices if d.address in reserved and d.is_preferred)
    for link, family in sorted({(each.link, each.address.family) for each in rivals}):
        others = [
            each
            for each in devices
            if (each.link, each.address.family) == (link, family)
            and each.is_usable
            and each.is_preferred
            and each.address not in reserved
        ]
        yield from (rules.Substitute(link, each.network, each.address) for each in others)
        own = (each for each in underlay if each.family is family)
        best = sorted((each.address for each in others), key=_UNIQUE_LOCAL.contains)
        if address := next(iter((*best, *own)), None):
            yield rules.Substitute(link, Prefix(family, 0, 0), address)
