"""The nftables table `inet weave`: its text, and updates of the elements in its sets.

The guard (-450) runs before the kernel reassembles fragments (-400) and tracks packets (-200).

| hook        | chain     | purpose                                                               |
|-------------|-----------|-----------------------------------------------------------------------|
| prerouting  | guard     | From a pod: only packets with a binding pass. From a tunnel: only     |
|             |           | packets from blocks of other peers to pods pass. Packets that go on   |
|             |           | to another peer are not tracked, or `ct state invalid drop` of        |
|             |           | kube-proxy would break TCP on asymmetric relay paths. They are not    |
|             |           | relayed a second time. From any other device: no packet with a pod's  |
|             |           | address as source passes. Fragments have a limit (`limits`).          |
| input       | guard_in  | Pods cannot reach this node's mesh and tunnel ports (after DNAT) or   |
|             |           | its loopback device. Only known peers may send tunnel packets.        |
| forward     | guard_fwd | Packets that leave the overlay from a pod must belong to a            |
|             |           | connection. Each pod may use only a few new next hops per second      |
|             |           | (`limits`). Only VXLAN and trials of peers pass to the ports of the   |
|             |           | mesh on a host. This holds for answers, too.                          |
| output      | guard_out | No redirects. They would tell pods on the same node to send to each   |
|             |           | other directly.                                                       |
| prerouting  | new_from  | A device whose group and name do not match cannot open a connection.  |
|             |           | Others could pass for ours, or ours for others.                        |
| postrouting | new_out   | Pods cannot reach the mesh and tunnel ports of other peers (after     |
|             |           | DNAT), or these ports outside the universe. Masqueraded, such packets |
|             |           | would come from a peer. So no other container reaches a tunnel port.  |
| postrouting | masquer-  | Only if a process encrypts. No masqueraded packet enters the tunnel.  |
|             | aded      |                                                                       |
| forward,    | marks,    | Only if a foreign forward chain drops by policy.                      |
| postrouting | unmark    |                                                                       |
| postrouting | last_nat  | Masquerades packets from pods to the outside of the universe. Also    |
|             |           | masquerades packets that enter the overlay with a source outside the  |
|             |           | universe, so that the answer returns through the overlay.             |

Each packet passes some of the first three chains. So each of these first tests what decides about
most packets (their origin, a port, a protocol), and the other tests are in separate chains. Faults
that only address translation can cause on the way through are tested once per connection
(docs/adr/0012). Tunnel packets between peers are not tracked, since nothing could be known of them
except their sender.

The table is replaced in one transaction, so no packet passes without its rules.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from weave_model.prefix import Family, Prefix, format_address
from weave_router.core import naming
from weave_router.core import state as kernel_state
from weave_router.core.rules import (
    guards,
    limits,
    multicast,
    old_network,
    origins,
    subnets,
    unmasqueraded,
)
from weave_router.core.rules.expressions import (
    HEADER,
    PODS,
    PROBE_PODS,
    PROBES,
    TUNNELS,
    Chains,
    hook,
)
from weave_router.core.rules.old_network import OldNetwork
from weave_router.core.rules.wireguard import Encryption
from weave_router.core.state import Binding, Element

MAIN_TABLE = kernel_state.MAIN_TABLE
TABLE = "inet weave"
# The bits of the packet mark that we use are these and ACCEPTED. kube-proxy uses others.
MARK = 0x00100000
# The bit for each number of shared foreign chains that a packet is in (`catch_all`).
LEVEL_MARKS = (MARK, 0x00400000, 0x00800000)
MARK_PRIORITY = -90
# The first chain that translates a connection decides, so ours comes after those of the host. The
# number only orders chains of type nat. A chain cannot change its priority without a new name.
_LAST_NAT = 1_000_000
# Marks packets of connections that the programs of the fast path may store (services/router/bpf).
ACCEPTED = 0x00200000
# On the fast path, connection tracking may see data and not its acknowledgement. Then it would
# forget the connection after 5 idle minutes, and a connection through a Service would break. The
# number is the time for acknowledged data, the default of Linux.
PATIENCE = [
    f"ct timeout patient{f} {{ protocol tcp; l3proto {HEADER[f]}; policy = {{ unack : 432000 }}; }}"
    for f in Family
]
# Identifies our rule in a foreign chain.
FOREIGN_COMMENT = "weave-net: forward overlay packets"
# Two addresses per family for each peer that a mesh can have. This takes 512 KiB of kernel memory.
MAX_PEER_ADDRESSES = 32_768
# The groups of devices between which the fast path works.
_OURS = f"{{ {naming.POD_GROUP}, {naming.TUNNEL_GROUP} }}"
_BETWEEN_OURS = f"iifgroup {_OURS} oifgroup {_OURS}"
_DIRECT = (
    f"iifgroup {naming.POD_GROUP} ip daddr @direct4",
    f"oifgroup {naming.POD_GROUP} ip saddr @direct4",
)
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
    "ends6": f"type ipv6_addr; size {MAX_PEER_ADDRESSES}",
    # Overlay addresses of peers whose tunnels are probed over IPv4.
    "ends4": f"type ipv4_addr; size {MAX_PEER_ADDRESSES}",
}


@dataclass(frozen=True, slots=True)
class RulesetOptions:
    """Options that change the rules themselves, not the elements of sets."""

    exposed: bool = True
    no_masq_local: bool = True
    mark_forwarded: bool = False
    encryption: Encryption = field(default_factory=Encryption)
    fast_path: bool = False
    multicast: bool = False
    unmasqueraded: tuple[Prefix, ...] = ()
    old: OldNetwork = field(default_factory=OldNetwork)
    # The link of a pod, and a further network that it may send for.
    gateways: frozenset[tuple[str, Prefix]] = frozenset()
    # The link of a pod, and a subnet that isolates it.
    subnets: frozenset[tuple[str, Prefix]] = frozenset()
    direct: bool = False


def text(options: RulesetOptions) -> str:
    """The table's body in the syntax of nft: sets, counters, then chains with their rules."""
    declared = {**SETS, **limits.SETS, **(multicast.SETS if options.multicast else {})}
    lines = [f"set {name} {{ {declaration}; }}" for name, declaration in declared.items()]
    lines += [f"counter {name} {{ }}" for name in limits.COUNTERS]
    if options.fast_path:
        lines += PATIENCE
    for chain, (hooked, rules) in _chains(options).items():
        lines += [f"chain {chain} {{", *([hooked] if hooked else []), *rules, "}"]
    return "\n".join(lines) + "\n"


def replacement(body: str, existing_chains: Iterable[str]) -> str:
    """Commands that replace the table's rules by `body` and keep the elements of sets. They run in
    one transaction."""
    commands = [f"add table {TABLE}"]
    commands += [f"flush chain {TABLE} {chain}" for chain in existing_chains]
    kept = chain_names(body)
    # All chains are emptied first: a chain cannot be deleted while a rule still jumps to it.
    commands += [f"delete chain {TABLE} {c}" for c in existing_chains if c not in kept]
    commands.append(f"table {TABLE} {{\n{body}}}")
    return "\n".join(commands) + "\n"


def without_port_changes(body: str) -> str:
    """A table's text without the rules that lead packets to and from the spare port."""
    return "".join(line for line in body.splitlines(keepends=True) if "port set " not in line)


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


def _chains(options: RulesetOptions) -> Chains:
    chains = guards.chains(exposed=options.exposed, encryption=options.encryption)
    # Before the last rule, which drops.
    chains["from_pod"][1][-1:-1] = origins.from_gateways(options.gateways)
    if options.fast_path:
        forward = chains["guard_fwd"][1]
        for way in _DIRECT if options.direct else ():
            # Before the last rule, which ends the chain for packets to the uplink.
            forward[-1:-1] = _for_fast_path(way, [Family.IPV4])
        forward.extend(_for_fast_path(_BETWEEN_OURS, Family))
    chains = unmasqueraded.with_guards(chains, options.unmasqueraded)
    if options.multicast:
        chains = multicast.with_guards(chains, exposed=options.exposed)
    chains = subnets.with_guards(chains, options.subnets)
    chains = old_network.with_rules(chains, options.old, options.encryption)
    chains["last_nat"] = (hook("nat", "postrouting", _LAST_NAT), _nat(options))
    if options.mark_forwarded:
        chains |= _marking(options.encryption)
    return chains


def _nat(options: RulesetOptions) -> list[str]:
    rules = [f"oifname {TUNNELS} {PROBES} return"]
    # The router's own pods have the same addresses on every node.
    rules += [f"iifname {PROBE_PODS} oifname != {PODS} masquerade fully-random"]
    rules += unmasqueraded.exceptions(options.unmasqueraded)
    rules += [
        f"{HEADER[f]} saddr @local{f} {HEADER[f]} daddr != @universe{f} masquerade fully-random"
        for f in Family
    ]
    rules += [
        f"oifname {options.encryption.tunnels} {HEADER[f]} saddr != @universe{f} "
        "masquerade fully-random"
        for f in Family
    ]
    if not options.no_masq_local:
        rules += [
            f"oifname {PODS} {HEADER[f]} saddr != @universe{f} masquerade fully-random"
            for f in Family
        ]
    return rules


def _marking(encryption: Encryption) -> Chains:
    ours = f"meta mark set meta mark or {MARK:#010x}"
    cleared = f"meta mark set meta mark and {0xFFFFFFFF ^ sum(LEVEL_MARKS):#010x}"
    marks = [
        f"{direction} {devices} {ours}"
        for direction in ("iifname", "oifname")
        for devices in (PODS, encryption.tunnels)
    ]
    return {
        "marks": (hook("filter", "forward", MARK_PRIORITY), marks),
        # The bit must not stay when the packet enters the tunnel or the rules of another table.
        "unmark": (
            hook("filter", "postrouting", 101),
            [f"meta mark and {MARK:#010x} == {MARK:#010x} {cleared}"],
        ),
    }


def _for_fast_path(way: str, families: Iterable[Family]) -> list[str]:
    return [*_accepted(way), *_patient(way, families)]


def _accepted(way: str) -> list[str]:
    """Marks packets between pods whose connection has answers and no other treatment. A packet that
    another chain drops later does not reach the programs."""
    # linux/netfilter/nf_conntrack_common.h: assured, but no changed source, sequence or helper.
    status = "ct status & (assured | snat | 0x40 | 0x2000) == assured"
    mark = f"meta mark set meta mark or {ACCEPTED:#010x}"
    # The cheap tests come first. They end the rule for packets that the programs cannot store.
    return [f"{status} ct state established {way} {mark}"]


def _patient(way: str, families: Iterable[Family]) -> list[str]:
    """Gives new connections that may take the fast path the times of `PATIENCE`."""
    ours = f"meta l4proto tcp {way}"
    return [
        f'ct state new meta nfproto ipv{f} {ours} ct timeout set "patient{f}"' for f in families
    ]


def _bare(prefix: Prefix) -> str:
    return format_address(prefix.family, prefix.address)
