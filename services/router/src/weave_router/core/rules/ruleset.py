"""The nftables table `inet weave`: its text, and updates of the elements in its sets.

`chains` lists all chains. One function lists the rules of each from top to bottom, and a feature
only supplies rules to it. services/router/tests/golden has the finished text.

Each packet passes some of `guard`, `guard_in` and `guard_fwd`. So each of these first tests what
decides about most packets (their origin, a port, a protocol), and the other tests are in separate
chains. Faults that only address translation can cause on the way through are tested once per
connection (docs/adr/0012). Tunnel packets between peers are not tracked, since nothing could be
known of them except their sender.

The table is replaced in one transaction, so no packet passes without its rules.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from weave_model.prefix import Family, Prefix, format_address
from weave_router.core import state as kernel_state
from weave_router.core.rules import (
    direct_probes,
    guards,
    origins,
    other_networks,
    spare_port,
    subnets,
    unmasqueraded,
    wireguard,
)
from weave_router.core.rules.chain import Chain, PortChange, when
from weave_router.core.rules.expressions import HEADER, PODS, PROBE_PODS, PROBES, TUNNELS, hook
from weave_router.core.rules.options import RulesetOptions
from weave_router.core.rules.wireguard import Encryption
from weave_router.core.state import Binding, Element
from weave_router.features.fast_path.core import rules as fast_path
from weave_router.features.host_ports.core import rules as host_ports
from weave_router.features.limits.core import rules as limits
from weave_router.features.migration.core import rules as old_network
from weave_router.features.multicast.core import rules as multicast

__all__ = ["RulesetOptions"]

MAIN_TABLE = kernel_state.MAIN_TABLE
TABLE = "inet weave"
# The bits of the packet mark that we use are these, `fast_path.ACCEPTED` and `EGRESS_MASK`.
# kube-proxy uses others.
MARK = 0x00100000
# The bit for each number of shared foreign chains that a packet is in (`catch_all`).
LEVEL_MARKS = (MARK, 0x00400000, 0x00800000)
MARK_PRIORITY = -90
# The first chain that translates a connection decides, so ours comes after those of the host. The
# number only orders chains of type nat. A chain cannot change its priority without a new name.
_LAST_NAT = 1_000_000
# Also after kube-proxy, so that a Service at the same address and port keeps its precedence.
_AFTER_PORTMAP = -99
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
        for stem in ("universe", "local", "remote", "relayed", "direct")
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


class _Body(str):
    """The text of a table, together with that for a kernel that lets no rule change a port."""

    __slots__ = ("plain",)
    plain: str


def chains(options: RulesetOptions) -> list[Chain]:
    """All chains of the table. Their order here means nothing to a packet."""
    encryption, scopes = options.encryption, subnets.foreign_scopes(options.subnets)
    return [
        *(multicast.chains(options.settings, scopes) if options.multicast else ()),
        *unmasqueraded.chains(options.settings.non_masquerade_cidrs),
        *wireguard.chains(encryption),
        *limits.chains(options),
        *origins.chains(options),
        *spare_port.chains(encryption),
        *guards.chains(options),
        *subnets.chains(options.subnets),
        *other_networks.chains(options),
        *old_network.chains(options.old),
        *options.egress.chains,
        *host_ports.chains(options.forwards, _AFTER_PORTMAP),
        _last_nat(options),
        *(_marking(encryption) if options.mark_forwarded else ()),
    ]


def text(options: RulesetOptions) -> str:
    """The table's body in the syntax of nft: sets, counters, then chains with their rules."""
    declared = {**SETS, **limits.SETS, **(multicast.SETS if options.multicast else {})}
    declared |= direct_probes.SETS if options.settings.direct else {}
    declared |= unmasqueraded.SETS if options.settings.non_masquerade_cidrs else {}
    declared |= options.egress.sets
    lines = [
        *(f"set {name} {{ {declaration}; }}" for name, declaration in declared.items()),
        *(f"counter {name} {{ }}" for name in limits.COUNTERS),
        *when(options.fast_path, *fast_path.PATIENCE),
        *(line for chain in chains(options) for line in chain.lines()),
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
    of_egress = (name for name in existing_sets if name.startswith(kernel_state.EGRESS_SETS))
    commands += [f"delete set {TABLE} {name}" for name in of_egress if f"set {name} " not in body]
    commands.append(f"table {TABLE} {{\n{body}}}")
    # Otherwise a changed limit would not apply to a pod that keeps sending.
    commands += [f"flush set {TABLE} {name}" for name in limits.METERS if f"set {name} " in body]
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


def holds_prefixes(name: str) -> bool:
    """Whether the elements of this set are prefixes. The kernel may merge these."""
    return "interval" in SETS.get(name, "")


def element_text(element: Element) -> str:
    """One element in the syntax of nft."""
    if isinstance(element, Binding):
        return f'"{element.link}" . {element.mac.hex(":")} . {_bare(element.address)}'
    return _bare(element) if element.is_host else str(element)


def _last_nat(options: RulesetOptions) -> Chain:
    """Masquerades packets from pods to the outside of the universe. Also masquerades packets that
    enter the overlay from outside, so that the answer returns through the overlay."""
    masquerade = "masquerade fully-random"
    from_outside = [f"{HEADER[f]} saddr != @universe{f} {masquerade}" for f in Family]
    first = options.egress.before_masquerade
    of_pods = [*when(first, f"jump {first}"), masquerade]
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
        # The bit must not stay when the packet enters the tunnel or the rules of another table.
        Chain("unmark", unmark, hook("filter", "postrouting", 101)),
    ]


def _bare(prefix: Prefix) -> str:
    return format_address(prefix.family, prefix.address)
