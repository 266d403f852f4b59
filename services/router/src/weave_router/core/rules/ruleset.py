"""The nftables table `inet weave`: its text, and updates of the elements in its sets.

`_chains` lists all chains. One function lists the rules of each from top to bottom, and a feature
only supplies rules for its `anchors`. services/router/tests/golden has the finished text.

Each packet passes some of `guard`, `guard_in` and `guard_fwd`. So each of these first tests what
decides about most packets (their origin, a port, a protocol), and the other tests are in separate
chains. Faults that only address translation can cause on the way through are tested once per
connection (docs/adr/0012). Tunnel packets between peers are not tracked, since nothing could be
known of them except their sender.

The table is replaced in one transaction, so no packet passes without its rules.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

from weave_model.prefix import Family, Prefix, format_address
from weave_router.core import state as kernel_state
from weave_router.core.rules import (
    direct_probes,
    guards,
    openings,
    origins,
    other_networks,
    outsiders,
    short_ttl,
    source_ports,
    spare_port,
    subnets,
    tcp_flags,
    trials,
    unmasqueraded,
    users,
    wireguard,
)
from weave_router.core.rules.anchors import Anchor
from weave_router.core.rules.chain import Chain, PortChange, when
from weave_router.core.rules.expressions import HEADER, PODS, PROBE_PODS, PROBES, TUNNELS, hook
from weave_router.core.rules.options import Addition, RulesetOptions
from weave_router.core.rules.wireguard import Encryption
from weave_router.core.state import Binding, Element

__all__ = ["RulesetOptions"]

MAIN_TABLE = kernel_state.MAIN_TABLE
TABLE = "inet weave"
# The bits of the packet mark that we use are these and `EGRESS_MASK`. kube-proxy uses others.
MARK = 0x00100000
# Marks packets of connections that the programs of the fast path may store (services/router/bpf).
ACCEPTED = 0x00200000
# The bit for each number of shared foreign chains that a packet is in (`catch_all`).
LEVEL_MARKS = (MARK, 0x00400000, 0x00800000)
MARK_PRIORITY = -90
# The first chain that translates a connection decides, so ours comes after those of the host. The
# number only orders chains of type nat. A chain cannot change its priority without a new name.
_LAST_NAT = 1_000_000
# Identifies our rule in a foreign chain.
FOREIGN_COMMENT = "weave-net: forward overlay packets"
# Two addresses per family for each peer that a mesh can have. This takes 1 MiB of kernel memory.
MAX_PEER_ADDRESSES = 32_768
_ADDRESS_TYPE = {Family.IPV4: "ipv4_addr", Family.IPV6: "ipv6_addr"}
# The declaration of each set. Interval sets hold prefixes, the others single addresses.
SETS: Mapping[str, str] = {
    **{f"bindings{f}": f"type ifname . ether_addr . {_ADDRESS_TYPE[f]}" for f in Family},
    **{
        f"{stem}{f}": f"type {_ADDRESS_TYPE[f]}; flags interval"
        for stem in ("universe", "local", "remote", "relayed", "direct", short_ttl.DESTINATIONS)
        for f in Family
    },
    # With a size, the kernel uses a hash table of fixed size, which has the fastest lookup.
    **{f"peers{f}": f"type {_ADDRESS_TYPE[f]}; size {MAX_PEER_ADDRESSES}" for f in Family},
    # Peers whose tunnel packets need no encryption.
    **{f"trusted{f}": f"type {_ADDRESS_TYPE[f]}" for f in Family},
    # Peers that may send VXLAN to the spare port, and those for which WireGuard leaves that port.
    **{f"{stem}{f}": f"type {_ADDRESS_TYPE[f]}" for stem in ("spare", "reopened") for f in Family},
    # Link-local addresses of the peers' tunnels.
    "ends6": "type ipv6_addr",
    # Overlay addresses of peers whose tunnels are probed over IPv4.
    "ends4": "type ipv4_addr",
}
# The first one counts packets with a forged source.
COUNTERS = "spoofed", outsiders.COUNTER
# A set whose elements keep the rate that they began with.
_METER = re.compile(r"update @(\w+) \{[^}\n]* limit rate over ")


class _Body(str):
    """The text of a table, together with that for a kernel that lets no rule change a port."""

    __slots__ = ("plain",)
    plain: str


def chains(options: RulesetOptions) -> list[Chain]:
    """All chains of the table. Their order here means nothing to a packet."""
    return _chains(options, [rules(options) for rules in options.features])


def text(options: RulesetOptions) -> str:
    """The table's body in the syntax of nft: sets, counters, then chains with their rules."""
    added = [rules(options) for rules in options.features]
    of_features = {each.feature: each.sets for each in added}
    declared = {**SETS, **of_features.pop("limits", {}), **of_features.pop("multicast", {})}
    declared |= tcp_flags.SETS
    declared |= source_ports.SETS
    declared |= direct_probes.SETS if options.settings.direct else {}
    declared |= unmasqueraded.SETS if options.settings.non_masquerade_cidrs else {}
    declared |= {name: kind for sets in of_features.values() for name, kind in sets.items()}
    lines = [
        *(f"set {name} {{ {declaration}; }}" for name, declaration in declared.items()),
        *(f"counter {name} {{ }}" for name in COUNTERS),
        *(line for each in added for line in each.objects),
        *(line for chain in _chains(options, added) for line in chain.lines()),
    ]
    body = _Body("\n".join(lines) + "\n")
    body.plain = "\n".join(line for line in lines if not isinstance(line, PortChange)) + "\n"
    return body


def replacement(
    body: str, existing_chains: Iterable[str], existing_sets: Iterable[str] = ()
) -> str:
    """Commands that replace the table's rules by `body` and keep the elements of sets. They run in
    one transaction."""
    commands = [f"add table {TABLE}"]
    commands += [f"flush chain {TABLE} {chain}" for chain in existing_chains]
    kept = chain_names(body)
    # All chains are emptied first: a chain cannot be deleted while a rule still jumps to it.
    commands += [f"delete chain {TABLE} {c}" for c in existing_chains if c not in kept]
    commands += [f"delete set {TABLE} {s}" for s in existing_sets if f"set {s} " not in body]
    commands.append(f"table {TABLE} {{\n{body}}}")
    # Otherwise a changed limit would not apply to a pod that keeps sending.
    commands += [f"flush set {TABLE} {name}" for name in sorted(set(_METER.findall(body)))]
    return "\n".join(commands) + "\n"


def without_port_changes(body: str) -> str:
    """The result of `text` without the rules that change a packet, as for the spare port."""
    return body.plain if isinstance(body, _Body) else body


def chain_names(body: str) -> list[str]:
    """The chains that a table's text declares."""
    return [line.split()[1] for line in body.splitlines() if line.startswith("chain ")]


def update(removed: Mapping[str, Iterable[Element]], added: Mapping[str, Iterable[Element]]) -> str:
    """Commands that change elements of sets. They run in one transaction, removals first, because
    intervals must not overlap.

    The removal of a binding succeeds even if the binding is gone. It is added first, which never
    fails.
    """
    commands = []
    for verb, changes in (("delete", removed), ("add", added)):
        for name, elements in sorted(changes.items()):
            listed = ", ".join(element_text(element) for element in elements)
            if listed and verb == "delete" and name.startswith("bindings"):
                commands.append(f"add element {TABLE} {name} {{ {listed} }}")
            if listed:
                commands.append(f"{verb} element {TABLE} {name} {{ {listed} }}")
    return "\n".join(commands) + "\n" if commands else ""


def hold_back(addresses: Iterable[Prefix], stem: str) -> str:
    """Commands that put these addresses into the sets of this stem, for the time of the sets."""
    commands = []
    for address in addresses:
        element = f"{stem}{address.family} {{ {_bare(address)} }}"
        # Only a new element has the full timeout. The first `add` lets the deletion succeed.
        commands += [f"{verb} element {TABLE} {element}" for verb in ("add", "delete", "add")]
    return "\n".join(commands) + "\n" if commands else ""


def holds_prefixes(name: str) -> bool:
    """Whether the elements of this set are prefixes. The kernel may merge these."""
    return "interval" in SETS.get(name, "")


def element_text(element: Element) -> str:
    """One element in the syntax of nft."""
    if isinstance(element, Binding):
        return f'"{element.link}" . {element.mac.hex(":")} . {_bare(element.address)}'
    return _bare(element) if element.is_host else str(element)


def _chains(options: RulesetOptions, added: Sequence[Addition]) -> list[Chain]:
    def fill(rules: Iterable[str]) -> Iterator[str]:
        for rule in rules:
            if isinstance(rule, Anchor):
                yield from (found for each in added for found in each.rules.get(rule, ()))
            else:
                yield rule

    encryption, of_features = options.encryption, {each.feature: each.chains for each in added}
    listed = [
        # The chains of `origins` and `guards` lead to those of these two features.
        *of_features.pop("multicast", ()),
        *unmasqueraded.chains(options.settings.non_masquerade_cidrs),
        *wireguard.chains(encryption),
        *of_features.pop("limits", ()),
        *origins.chains(options),
        *spare_port.chains(encryption),
        *short_ttl.chains(),
        *tcp_flags.chains(options.smallest_mtu, is_loose=options.is_conntrack_loose),
        *outsiders.chains(options),
        *users.chains(encryption),
        *openings.chains(options),
        *trials.chains(options),
        *guards.chains(options),
        *subnets.chains(options.subnets),
        *other_networks.chains(options),
        *(chain for own in of_features.values() for chain in own),
        *source_ports.chains(options),
        _last_nat(options, added),
        *(_marking(encryption) if options.mark_forwarded else ()),
    ]
    return [chain._replace(rules=list(fill(chain.rules))) for chain in listed]


def _last_nat(options: RulesetOptions, added: Sequence[Addition]) -> Chain:
    """Masquerades packets from pods to the outside of the universe. Also masquerades packets that
    `outsiders` lets into the overlay, so that the answer returns through the overlay."""
    masquerade = source_ports.MASQUERADE
    from_outside = [f"{HEADER[f]} saddr != @universe{f} {masquerade}" for f in Family]
    of_pods = [*(f"jump {name}" for each in added for name in each.before_masquerade), masquerade]
    rules = [
        f"oifname {TUNNELS} {PROBES} return",
        # The router's own pods have the same addresses on every node.
        *(f"iifname {PROBE_PODS} oifname != {PODS} {action}" for action in of_pods),
        *unmasqueraded.exceptions(options.settings.non_masquerade_cidrs),
        *(
            f"{HEADER[f]} saddr @local{f} {HEADER[f]} daddr != @universe{f} {action}"
            for f in Family
            for action in of_pods
        ),
        *outsiders.behind_gateways(options),
        *(f"oifname {options.encryption.tunnels} {rule}" for rule in from_outside),
        *when(
            not options.settings.no_masq_local, *(f"oifname {PODS} {rule}" for rule in from_outside)
        ),
    ]
    return Chain("last_nat", rules, hook("nat", "postrouting", _LAST_NAT))


def _marking(encryption: Encryption) -> list[Chain]:
    """Only if a foreign forward chain drops by policy: our rule in it asks for the mark."""
    ours = f"meta mark set meta mark or {MARK:#010x}"
    cleared = f"meta mark set meta mark and {0xFFFFFFFF ^ sum(LEVEL_MARKS):#010x}"
    marks = [
        f"{direction} {devices} {ours}"
        for direction in ("iifname", "oifname")
        for devices in (PODS, encryption.tunnels)
    ]
    unmark = [f"meta mark and {MARK:#010x} == {MARK:#010x} {cleared}"]
    return [
        Chain("marks", marks, hook("filter", "forward", MARK_PRIORITY)),
        # The bits must not stay when the packet enters the tunnel or the rules of another table.
        # npc (1) and `users` then give two of them another meaning.
        Chain("clear_marks", unmark, hook("filter", "postrouting", -1)),
    ]


def _bare(prefix: Prefix) -> str:
    return format_address(prefix.family, prefix.address)
