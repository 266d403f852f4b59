"""Rules that let selected pods leave the cluster only with an egress address (docs/adr/0028).

`egress_choice` gives each packet the mark of its entry. The mark selects a routing table, which
leads to the gateway, and on the gateway it selects the source NAT. `egress_check` then looks at the
result, for each packet. So a missing route, a missing address or a connection from before a change
drops packets, and never lets them leave with another source.

The set `egress` has all selected pods that this node knows: its own, and the *guests*, which are
pods of other nodes. Each selector has a further set. A pod that is only in the first one cannot
leave, which covers the moment between new rules and their elements.

The packets of all other pods pass the hooks, too. So a comparison of the device group comes before
each lookup in a set (docs/adr/0012).
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from weave_model.egress import MAX_ENTRIES, Entry, bare
from weave_model.prefix import Family, Prefix, coalesce
from weave_router.core import naming
from weave_router.core.rules import source_ports
from weave_router.core.rules.anchors import Anchor
from weave_router.core.rules.chain import Chain, drop, when
from weave_router.core.rules.expressions import HEADER, ICMP, ICMPV6, TO_OUTSIDE, TUNNELS, hook
from weave_router.core.rules.options import Addition
from weave_router.core.rules.ruleset import ACCEPTED
from weave_router.core.settings import Settings
from weave_router.core.state import EGRESS_MASK, EGRESS_SETS
from weave_router.features.limits.core import rules as limits

ALL = EGRESS_SETS
# The highest byte of the mark: one of these, plus the slot of the entry.
_HERE, _ROUTED = 0x40, 0x80
# For answers to guests whose node has a direct path.
BACK_MARK = (_ROUTED + MAX_ENTRIES) << 24
# No router forwards packets to these.
NOT_FORWARDED = tuple(
    map(Prefix.parse, ("169.254.0.0/16", "224.0.0.0/4", "255.255.255.255", "fe80::/10", "ff00::/8"))
)
_TYPE = {Family.IPV4: "ipv4_addr", Family.IPV6: "ipv6_addr"}
# Both are after destination NAT. The reverse path filter of firewalld (10) must see the mark of an
# answer, but not that of a pod's packet: for IPv6, newer kernels end its lookup at a throw route.
# That filter is only for IPv6, so IPv4 needs only the second hook.
_COMING, _CHOICE = -90, 20
# Before the source NAT of other programs, and after all of it.
_SOURCE, _CHECK = 80, 140
_NO_ADDRESS = "the packet would not leave with its egress address"


class Substitute(NamedTuple):
    """A source for other pods on a device with an egress address, for next hops in `network`."""

    device: str
    network: Prefix
    address: Prefix


@dataclass(frozen=True, slots=True)
class Situation:
    """What the rules depend on."""

    settings: Settings
    # The entries by their slots, and the names of the sets that note these.
    entries: Mapping[int, Entry]
    notes: Sequence[str]
    families: Sequence[Family]
    # The devices between nodes, in the syntax of nft.
    tunnels: str
    # Networks that see the addresses of pods.
    unmasqueraded: Sequence[Prefix]
    # Destinations that count as a part of the cluster, besides pods and peers.
    inside: Sequence[Prefix]
    # The egress addresses that no other pod may have, and those of them on this node.
    reserved: frozenset[Prefix]
    held: frozenset[Prefix]
    substitutes: Sequence[Substitute]
    # The addresses for which the host has policy rules, each with a slot that uses it.
    routed_by_source: Mapping[Prefix, int]


def here_mark(number: int) -> int:
    """The mark of guests' packets that leave by this node."""
    return (_HERE + number) << 24


def routed_mark(number: int) -> int:
    """The mark of packets that take the routing table of an entry."""
    return (_ROUTED + number) << 24


def set_of(selector: str, family: Family) -> str:
    """The name of the set with a selector's pods. It stays if the entries change their order."""
    return f"{ALL}_{hashlib.sha256(selector.encode()).hexdigest()[:12]}_{family}"


def addition(at: Situation) -> Addition:
    """All rules. Without entries they only keep the addresses of pods from leaving."""
    rules = [_Rules(at, family) for family in at.families]
    cleared = f"meta mark set meta mark and {0xFFFFFFFF ^ EGRESS_MASK ^ ACCEPTED:#010x}"
    check = [
        f"meta mark and {(_HERE | _ROUTED) << 24:#010x} != 0 jump egress_marked",
        *(f"oifgroup {group} accept" for group in (naming.POD_GROUP, naming.TUNNEL_GROUP)),
        "ct state untracked accept",
        *(rule for each in rules for rule in each.check()),
    ]
    marked = [
        "ct direction reply goto egress_pass",
        *(rule for each in rules for rule in each.marked()),
    ]
    early = [
        Chain("egress_coming", list(each.coming()), hook("filter", "prerouting", _COMING))
        for each in rules
        if each.is_ipv6
    ]
    choice = [
        *(each.from_pod() for each in rules),
        *(rule for each in rules if not each.is_ipv6 for rule in each.coming()),
        *(each.guests() for each in rules),
    ]
    substitutes = [
        rule
        for device, network, address in at.substitutes
        for rule in _snat(
            f'oifname "{device}" rt {HEADER[address.family]} nexthop {network}', address
        )
    ]
    return Addition(
        "egress",
        sets={name: kind for each in rules for name, kind in each.sets()}
        | dict.fromkeys(at.notes, f"type {_TYPE[Family.IPV4]}"),
        chains=[
            *(chain for each in rules for chain in each.chains()),
            *early,
            Chain("egress_choice", choice, hook("filter", "prerouting", _CHOICE)),
            Chain(
                "egress_balanced",
                [each.balanced() for each in rules],
                hook("route", "output", _CHOICE),
            ),
            Chain(
                "egress_source",
                [rule for each in rules for rule in each.source()],
                hook("nat", "postrouting", _SOURCE),
            ),
            Chain("egress_substitute", substitutes),
            # The outer packet of the tunnel inherits the mark. The fast path would skip the check.
            Chain("egress_pass", [f"{cleared} accept"]),
            Chain("egress_marked", marked),
            Chain("egress_check", check, hook("filter", "postrouting", _CHECK)),
        ],
        rules={
            Anchor.FROM_TUNNEL_BEFORE_DROPS: [r for each in rules for r in each.from_tunnel()],
            Anchor.FEW_NEIGHBOURS_FIRST: [r for each in rules for r in each.few_neighbours()],
            Anchor.GUARD_FWD_AFTER_LEAVING: [each.guard_fwd() for each in rules],
        },
        before_masquerade=["egress_substitute"],
    )


class _Rules:
    """The rules of one family. Each public method has those for one place."""

    def __init__(self, at: Situation, family: Family) -> None:
        self._at, self._f = at, family
        self.is_ipv6 = family is Family.IPV6
        self._from, self._to = f"{HEADER[family]} saddr", f"{HEADER[family]} daddr"
        self._all, self._universe = f"@{ALL}{family}", f"@universe{family}"
        self._leaving = f"{self._from} {self._all} {self._to} != {self._universe}"
        # The devices of WireGuard have no group.
        by_group = f"iifgroup {naming.TUNNEL_GROUP}"
        self._arrives = by_group if at.tunnels == TUNNELS else f"iifname {at.tunnels}"
        self._entries = [(n, e) for n, e in at.entries.items() if e.concerns(family)]
        self._selected = list(
            dict.fromkeys(set_of(e.selector, family) for e in at.entries.values())
        )

    def sets(self) -> Iterator[tuple[str, str]]:
        kind = f"type {_TYPE[self._f]}"
        yield from ((name, kind) for name in (f"{ALL}{self._f}", *self._selected))
        for stem, timeout in (*((m, "1m") for m in limits.GUEST_METERS), (limits.GUESTS, "5s")):
            expiring = f"size 4096; flags dynamic, timeout; timeout {timeout}"
            yield f"{stem}{self._f}", f"{kind}; {expiring}"

    def chains(self) -> Iterator[Chain]:
        for name, rules in (
            ("arriving", self._arriving()),
            ("guest", self._guest()),
            ("own", self._own()),
            ("answer", self._answer()),
            ("others", self._others()),
        ):
            yield Chain(f"egress_{name}{self._f}", list(rules))

    def from_tunnel(self) -> Iterator[str]:
        f, answer = self._f, f"{self._from} != {self._universe} {self._to} {self._all}"
        # `egress_answer` lets only answers pass.
        yield f"{answer} {self._to} @local{f} goto fragments"
        yield f"{answer} {self._to} @remote{f} {self._from} != @peers{f} goto transit"
        guest = f"{self._from} {self._all} {self._from} @remote{f}"
        yield f"{guest} {self._to} != {self._universe} goto egress_arriving{f}"

    def from_pod(self) -> str:
        return f"iifgroup {naming.POD_GROUP} {self._leaving} goto egress_own{self._f}"

    def guests(self) -> str:
        return f"{self._arrives} {self._leaving} goto egress_guest{self._f}"

    def balanced(self) -> str:
        """IPVS takes a packet for a Service at input, and sends it to the endpoint from output."""
        return f"{self._leaving} {self._from} @local{self._f} goto egress_own{self._f}"

    def coming(self) -> Iterator[str]:
        f, tunnels = self._f, self._arrives
        coming = f"{self._to} {self._all} {self._from} != {self._universe}"
        yield f"{tunnels} {coming} {self._to} @local{f} goto egress_answer{f}"
        if self._at.settings.direct and f is Family.IPV4:
            # The network between the nodes may refuse packets with the address of a server.
            yield f"{coming} {self._to} @direct4 ct direction reply {_marking(BACK_MARK)}"
        for address in self._of_family(self._at.routed_by_source):
            mark = _marking(here_mark(self._at.routed_by_source[address]))
            yield f"{coming} ct direction reply ct reply {self._to} {bare(address)} {mark}"

    def guard_fwd(self) -> str:
        return f"{TO_OUTSIDE} {self._leaving} oifname != {self._at.tunnels} goto leaving"

    def few_neighbours(self) -> list[str]:
        """All guests come from one device, so their limits are by address."""
        match = f"meta nfproto ipv{self._f} iifname {self._at.tunnels} "
        sets = (f"{stem}{self._f}" for stem in (*limits.GUEST_METERS, limits.GUESTS))
        return [*(match + rule for rule in limits.of_one_pod(self._from, *sets)), f"{match}return"]

    def source(self) -> Iterator[str]:
        ours = f"{self._from} {self._all}"
        # A translation that changes nothing keeps all later ones away.
        kept = f"snat {HEADER[self._f]} to {self._from}"
        yield f"{ours} oifname {self._at.tunnels} {self._to} != {self._universe} {kept}"
        for number, entry in self._entries:
            if held := self._held(entry):
                yield from _snat(f"{ours} {_has_mark(number)}", held[0])

    def check(self) -> Iterator[str]:
        of_pod = f"ct direction original ct original {self._from} {self._universe}"
        yield f"{of_pod} {self._to} != {self._universe} goto egress_others{self._f}"

    def marked(self) -> Iterator[str]:
        yield f"oifname {self._at.tunnels} {self._from} {self._all} goto egress_pass"
        for number, entry in self._entries:
            if held := self._held(entry):
                # The address may have left the node while the router is down.
                right = f"{self._from} {_listed(held)} fib saddr type local"
                yield f"{_has_mark(number)} {right} goto egress_pass"
        yield drop(f"{self._from} {self._universe}", _NO_ADDRESS)
        yield drop(f"ct original {self._from} {self._universe}", _NO_ADDRESS)

    def _arriving(self) -> Iterator[str]:
        """Before connection tracking. A relay sees only one direction, so it tracks nothing."""
        purpose = "a gateway leads only to the destinations of an entry"
        yield from (drop(match, purpose) for match in self._inside())
        for _, entry in self._entries:
            yield f"{self._fits(entry)} goto {'fragments' if self._held(entry) else 'transit'}"
        yield drop("", purpose)

    def _guest(self) -> Iterator[str]:
        # The answer to a client of a NodePort has the client's address again.
        yield "ct direction reply accept"
        yield drop("ct status dnat", "a gateway leads only to the destination that a pod has named")
        for number, entry in self._entries:
            mark = here_mark(number) if self._held(entry) else routed_mark(number)
            yield f"{self._fits(entry)} {_marking(mark)}"
        yield drop("", _NO_ADDRESS)

    def _own(self) -> Iterator[str]:
        yield "ct direction reply accept"
        yield from (f"{match} accept" for match in self._inside())
        yield drop("ct state invalid,untracked", _NO_ADDRESS)
        for number, entry in self._entries:
            yield f"{self._fits(entry)} {_marking(routed_mark(number))}"
        yield from (f"{self._from} @{name} accept" for name in self._selected)
        yield drop("", "the egress address of the pod is not known yet")

    def _answer(self) -> Iterator[str]:
        """With the mark, the reverse path filter passes on a node without a route to the server."""
        for number, entry in self._entries:
            fits = self._fits(entry, "ct original ")
            yield f"ct direction reply {fits} {_marking(routed_mark(number))}"
        yield "ct direction reply accept"
        if listed := self._of_family(self._at.unmasqueraded):
            yield f"{self._from} {_listed(listed)} accept"
        yield drop("", "only answers may come from an egress gateway")

    def _others(self) -> Iterator[str]:
        """Packets of pods that leave without a mark, and ICMP errors about their connections."""
        yield 'oifname "lo" accept'
        icmp = ICMP if self._f is Family.IPV4 else ICMPV6
        yield f"meta l4proto {icmp} ct state related ct status snat accept"
        reserved = self._of_family(self._at.reserved)
        purpose = "only selected pods may leave with an egress address"
        yield from when(reserved, drop(f"{self._from} {_listed(reserved)}", purpose))
        yield "ct status snat accept"
        seeing = self._of_family((*self._at.unmasqueraded, *NOT_FORWARDED))
        purpose = "the packet would leave with the address of a pod"
        yield drop(f"{self._to} != {_listed(seeing)}", purpose)

    def _inside(self) -> list[str]:
        """Matches the destinations that no entry is about."""
        return [
            f"{self._to} @peers{self._f}",
            f"{self._to} {_listed(self._of_family(self._at.inside))}",
            "fib daddr type { local, broadcast, anycast }",
        ]

    def _fits(self, entry: Entry, header: str = "") -> str:
        to = when(entry.to, f"{header}{self._to} {_listed(self._of_family(entry.to))}")
        return " ".join([f"{header}{self._from} @{set_of(entry.selector, self._f)}", *to])

    def _held(self, entry: Entry) -> list[Prefix]:
        return [a for a in entry.addresses if a.family is self._f and a in self._at.held]

    def _of_family(self, networks: Iterable[Prefix]) -> list[Prefix]:
        return [each for each in networks if each.family is self._f]


def _has_mark(number: int) -> str:
    both = f"{here_mark(number):#010x}, {routed_mark(number):#010x}"
    return f"meta mark and {EGRESS_MASK:#010x} {{ {both} }}"


def _marking(mark: int) -> str:
    return f"meta mark set meta mark and {0xFFFFFFFF ^ EGRESS_MASK:#010x} or {mark:#010x} accept"


def _snat(match: str, address: Prefix) -> Iterator[str]:
    return source_ports.translations(f"snat {HEADER[address.family]} to {bare(address)}", match)


def _listed(networks: Iterable[Prefix]) -> str:
    return "{ " + ", ".join(bare(n) if n.is_host else str(n) for n in coalesce(networks)) + " }"
