"""Who gets a copy of a packet to a group, and the tables that make the copies.

Each group has a chain with a `dup` for each member on this node, and for each node with members.
Copies for nodes enter a second VXLAN device. Its packets are unicast between an extra overlay
address of each node, so they take the `PeerPath` of any packet between pods.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import zip_longest
from typing import TypeVar

from weave_model.groups import BROADCASTS, is_carried
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix, address_text
from weave_model.ring import RingView
from weave_router.core import naming
from weave_router.core.rules.chain import drop, when
from weave_router.core.rules.expressions import HEADER, TO_GROUP, hook
from weave_router.core.settings import Settings
from weave_router.features.multicast.core.rules import DEVICE, IS_MARKED, MARK, PORT

# The groups in the document of a node. Peers refuse one with more.
MAX_LOCAL = 2048
# `dup` exists only in tables of one family.
TABLES = {family: f"{HEADER[family]} {DEVICE}" for family in Family}
# The next hops that stand for peers. No host has such an address, so their routes hide nothing.
HOPS = {Family.IPV4: Prefix.parse("0.128.0.0/9"), Family.IPV6: Prefix.parse("fe80:84::/105")}

_COPIED = drop("", "each member of the group has its copy")
_NO_MEMBERS = drop("", "the group has no members")

# `dup` forbids fragments. But a member may have a smaller MTU, which no sender learns.
# Some kernels skip this write, so `members` also makes senders fragment.
_FRAGMENTABLE = "ip frag-off 0x4000 ip frag-off set 0"
# Policies know the member by the next hop. Without its route, IPv4 takes the group for that.
_UNROUTED = drop(
    "rt ip nexthop >= 224.0.0.0 fib saddr type != local", "the route to the member is missing"
)
_IPV4_COPIES = (
    "chain copied {",
    hook("filter", "output", -450),
    *(
        f"oifgroup {naming.POD_GROUP} {TO_GROUP[Family.IPV4]} {rule}"
        for rule in (_FRAGMENTABLE, _UNROUTED)
    ),
    "}",
)
_DEFAULTS = Settings()

_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class Document:
    """What a node publishes. Without an address it takes no part."""

    address: Prefix | None = None
    groups: tuple[Prefix, ...] = ()


@dataclass(frozen=True, slots=True)
class Member:
    """A pod of this node, with the index of its host end. `refused`: groups past its limit."""

    link: str
    index: int
    addresses: tuple[Prefix, ...]
    groups: tuple[Prefix, ...]
    refused: int = 0


@dataclass(frozen=True, slots=True)
class End:
    """Another node. `number` is the place of its next hops in `HOPS`."""

    peer: PeerName
    address: Prefix
    number: int

    def hop(self, family: Family) -> Prefix:
        """The neighbour on the device that leads to it."""
        return Prefix.host(family, HOPS[family].address + self.number)


@dataclass(frozen=True, slots=True)
class Plan:
    """`own`: the extra addresses; the first is the VTEP. `refused`: pairs past a node's limits."""

    name: PeerName
    own: tuple[Prefix, ...]
    ends: tuple[End, ...]
    local: Mapping[Prefix, Sequence[Member]]
    remote: Mapping[Prefix, Sequence[End]]
    refused: int
    # The links of the pods among them.
    short: frozenset[str]
    # The IPv6 address of each pod of this node, by the index of its host end.
    senders: Mapping[int, Prefix]

    @property
    def groups(self) -> list[Prefix]:
        """All groups with a member."""
        return sorted({*self.local, *self.remote})

    def of(self, group: Prefix) -> tuple[Sequence[Member], Sequence[End]]:
        """Who gets a copy."""
        return self.local.get(group, ()), self.remote.get(group, ())


def member(
    link: str,
    index: int,
    addresses: tuple[Prefix, ...],
    joined: Iterable[Prefix],
    before: Member | None,
    most: int = Settings.group_limit,
) -> Member:
    """A pod with the groups that it gets. At its limit it keeps those that it had before."""
    families, had = {a.family for a in addresses}, set(before.groups if before else ())
    wanted = {g for g in joined if g.family in families and is_carried(g)} - set(BROADCASTS)
    kept = sorted(wanted, key=lambda group: (group not in had, group))[:most]
    broadcasts = BROADCASTS if Family.IPV4 in families else ()
    return Member(link, index, addresses, (*broadcasts, *sorted(kept)), len(wanted) - len(kept))


def plan(
    name: PeerName,
    own: tuple[Prefix, ...],
    members: Iterable[Member],
    documents: Mapping[PeerName, Document],
    ring: RingView,
    settings: Settings = _DEFAULTS,
) -> Plan:
    """A peer counts only if `ring`, that of the VTEP's family, gives it the address it names."""
    ends: dict[int, End] = {}
    for peer, address in sorted((peer, told.address) for peer, told in documents.items()):
        if peer == name or address is None or address.family is not ring.family:
            continue
        if ring.owner_of(address) == peer:
            # Derived from the name, so that the next process has the same.
            number = int.from_bytes(naming.tunnel_mac(peer)) % (HOPS[Family.IPV4].size // 2)
            while number in ends:
                number += 1
            ends[number] = End(peer, address, number)
    # Broadcasts count once, or those of a full node would leave no room for any group.
    pods = list(members)
    joined = [(pod, [g for g in pod.groups if g not in BROADCASTS]) for pod in pods]
    local, cut = _shared(joined, settings.membership_limit, MAX_LOCAL - len(BROADCASTS))
    local = {g: who for g in BROADCASTS if (who := [p for p in pods if g in p.groups])} | local
    most = settings.remote_membership_limit
    remote, more = _shared([(e, documents[e.peer].groups) for e in ends.values()], most, most)
    short = frozenset(pod.link for pod in cut)
    senders = {pod.index: a for pod in pods for a in pod.addresses if a.family is Family.IPV6}
    refused = len(cut) + len(more)
    return Plan(name, own, tuple(ends.values()), local, remote, refused, short, senders)


def _shared(
    wishes: Sequence[tuple[_T, Sequence[Prefix]]], most: int, most_groups: int
) -> tuple[dict[Prefix, list[_T]], list[_T]]:
    """Grants groups in turns, so those with the most lose first. Each grant is a rule. Also returns
    who was refused, once for each group."""
    turns = zip_longest(*(groups for _, groups in wishes))
    pairs = ((g, who) for turn in turns for g, (who, _) in zip(turn, wishes, strict=True) if g)
    granted: dict[Prefix, list[_T]] = {}
    refused = []
    for group, who in pairs:
        if most and (len(granted) < most_groups or group in granted):
            granted.setdefault(group, []).append(who)
            most -= 1
        else:
            refused.append(who)
    return granted, refused


def commands(
    wanted: Plan, family: Family, device: int, chains: Collection[str], before: Plan | None
) -> str:
    """One transaction that rewrites a table with these `chains`. Hooks and the map's elements stay,
    so no packet is lost or copied twice. Devices have numbers, because a name must exist.

    Chains that are as in `before`, the plan that the table has, stay.
    """
    table, ip = TABLES[family], HEADER[family]
    named = {f"g_{g.to_bytes().hex()}": g for g in wanted.groups if g.family is family}
    kept = {c for c, g in named.items() if c in chains and before and before.of(g) == wanted.of(g)}
    lines = [f"add table {table}", *(f"flush chain {table} {c}" for c in chains if c not in kept)]
    lines += [f"table {table} {{"]
    lines += [f"map groups {{ type ipv{family}_addr : verdict; }}"]
    for chain, group in named.items():
        if chain not in kept:
            lines += [f"chain {chain} {{", *_copies(wanted, group, device), _COPIED, "}"]
    # `dup` subtracts 1, so members see 255. Senders use 1, and mDNS may demand 255.
    ttl = "ip ttl set 0" if family is Family.IPV4 else "ip6 hoplimit set 0"
    lines += ["chain spread {", f"meta mark set 0 {ttl} {ip} daddr vmap @groups", _NO_MEMBERS, "}"]
    # After reassembly, so that policies see ports. After conntrack, which verifies the checksum:
    # members refuse a copy whose sum was computed for the outer packet.
    lines += ["chain sent {", hook("filter", "prerouting", -190)]
    for origin in (f"iifgroup {naming.POD_GROUP}", f"iif {device}"):
        lines += [f"{TO_GROUP[family]} {origin} {IS_MARKED} goto spread"]
    # Policies do not know the extra address as one of the node, so it must lead nowhere else.
    own = next(_bare(address) for address in wanted.own if address.family is family)
    lines += [f"{ip} daddr {own} {IS_MARKED} accept"]
    lines += [
        drop(
            f"{ip} daddr {own} ct state new,invalid,untracked",
            "this address of the node is only for multicast",
        )
    ]
    lines += ["}", *(_IPV4_COPIES if family is Family.IPV4 else _link_local_sources(wanted))]
    lines += [*(_guards(wanted) if family is wanted.own[0].family else ()), "}"]
    gone = {c: address_text(bytes.fromhex(c[2:])) for c in {*chains} - {*named} if c[:2] == "g_"}
    leads = {chain: _bare(group) for chain, group in named.items()} | gone
    if listed := ", ".join(f"{address} : goto {chain}" for chain, address in leads.items()):
        lines += [f"add element {table} groups {{ {listed} }}"]
    for chain, address in gone.items():
        lines += [f"delete element {table} groups {{ {address} }}", f"delete chain {table} {chain}"]
    return "\n".join(lines)


def _copies(wanted: Plan, group: Prefix, device: int) -> Iterator[str]:
    # Nodes come first: many local copies of a large datagram can fill the kernel's backlog.
    for end in wanted.remote.get(group, ()):
        yield f"iif != {device} dup to {_bare(end.hop(group.family))} device {device}"
    for pod in wanted.local.get(group, ()):
        address = next(a for a in pod.addresses if a.family is group.family)
        yield f"iif != {pod.index} dup to {_bare(address)} device {pod.index}"


def _link_local_sources(wanted: Plan) -> list[str]:
    """A pod sends to a link-local group from its link-local address, which no guard or policy
    knows. So the datagram gets the pod's own address before the guard."""
    known = ", ".join(f"{index} : {_bare(address)}" for index, address in wanted.senders.items())
    sent = f"{TO_GROUP[Family.IPV6]} ip6 saddr fe80::/10 meta l4proto udp"
    return [
        "chain link_local {",
        hook("filter", "prerouting", -460),
        *when(known, f"{sent} ip6 saddr set iif map {{ {known} }}"),
        "}",
    ]


def _guards(wanted: Plan) -> list[str]:
    """Only peers reach the device. `inet weave` checks that such a source comes from a peer."""
    own, ip = wanted.own[0], HEADER[wanted.own[0].family]
    ends = ", ".join(_bare(end.address) for end in wanted.ends)
    from_peer = [f"{ip} daddr {_bare(own)} {ip} saddr {{ {ends} }}"] if ends else []
    return [
        "chain from_peer {",
        hook("filter", "prerouting", -460),
        *(f"{match} {MARK}" for match in from_peer),
        "}",
        "chain to_device {",
        hook("filter", "input", -290),
        *(f"udp dport {PORT} {match} accept" for match in from_peer),
        drop(f"udp dport {PORT}", "only peers may send to the multicast tunnel"),
        "}",
    ]


def _bare(address: Prefix) -> str:
    return address_text(address.to_bytes())
