"""Rules that lead connections between the InternalIPs of two nodes through the tunnel.

The first packet decides, and a label keeps the decision for each direction. So a connection that
works on the underlay stays there, and answers return the way that the request came. The label gives
each packet a mark, and the mark selects the routing table of `plan`.

Packets have the addresses that they would have on a flat network, so the host's firewall and the
policies need no further entries.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from weave_model.prefix import Family, Prefix, format_address
from weave_router.core import naming
from weave_router.core.rules.anchors import Anchor
from weave_router.core.rules.chain import Chain, PortChange, drop, when
from weave_router.core.rules.closed_ports import ALL_PORTS, MESH_PORT
from weave_router.core.rules.expressions import HEADER, hook
from weave_router.core.rules.options import Addition, RulesetOptions
from weave_router.core.state import EGRESS_MASK

# Values of the bits EGRESS_MASK: for the table of `plan`, and for probes of the underlay.
MARK, PROBE_MARK = 0x02000000, 0x03000000
# The stems of the sets: all InternalIPs of peers, those to which this node relays, and those that
# its underlay does not reach.
NODES, RELAYED_TO, UNREACHED = "nodes", "nodes_relayed_to", "nodes_unreached"
# The bits of a connection's label that send its requests, or its answers, into the tunnel.
_REQUESTS, _ANSWERS = 107, 108
NEEDED = {"CONFIG_NF_CONNTRACK_LABELS": f"ct label {_REQUESTS}"}
# After conntrack, and before the reverse path filter of firewalld, which looks at the mark.
_ARRIVING = -150
# After each DNAT, and after the other rules that choose a table.
_CHOICE = 22
# Before the source NAT of egress and of kube-proxy, and after all of it.
_SOURCE, _LEAVING = 70, 145
_CLEARED = f"meta mark set meta mark and {0xFFFFFFFF ^ EGRESS_MASK:#010x}"
_MARKING = f"{_CLEARED} or {MARK:#010x}"
_IS_MARKED = f"meta mark and {EGRESS_MASK:#010x} == {MARK:#010x}"
_MESH_PORTS = f"{ALL_PORTS[0]}-{ALL_PORTS[-1]}"
_ERRORS = "destination-unreachable, time-exceeded, parameter-problem"


@dataclass(frozen=True, slots=True)
class Rules:
    """The rules of a node with these InternalIPs, at most one in each family."""

    own: tuple[Prefix, ...]
    # The TCP ports of the API server.
    api_ports: tuple[int, ...] = ()

    def __call__(self, options: RulesetOptions) -> Addition:
        """See `FeatureRules`."""
        tunnels = options.encryption.tunnels
        # Inside WireGuard, a peer sends its tunnel packets from its InternalIP, too.
        arriving = self._each(f"iifname {tunnels} {{from_node}} {{to_no_pod}} goto node_arrived")
        # The mark of an arriving packet has done its work.
        forwarded = [f"{_IS_MARKED} {_CLEARED}", *self._each("{to_node} jump node_forwarded")]
        own = self._each("{to_node} jump node_own")
        # These apply also if the address has left the sets, so that no plaintext leaves for it.
        labelled = [
            f"ct label {_REQUESTS} ct direction original {_MARKING}",
            f"ct label {_ANSWERS} ct direction reply {_MARKING}",
        ]
        return Addition(
            "node addresses",
            sets={
                f"{stem}{address.family}": f"type ipv{address.family}_addr"
                for stem in (NODES, RELAYED_TO, UNREACHED)
                for address in self.own
            },
            rules={
                Anchor.FROM_TUNNEL_BEFORE_DROPS: list(self._from_tunnel()),
                # The rules after it would take such a packet for one that a peer has sent itself.
                Anchor.GUARD_IN_FIRST: self._each(
                    f"th dport {_MESH_PORTS} iifgroup {naming.TUNNEL_GROUP} {{from_node}} "
                    "jump mesh_ports"
                ),
            },
            chains=[
                Chain("node_arrived", [f"ct state new ct label set {_ANSWERS}", _MARKING]),
                Chain("node_opening", self._opening()),
                Chain("node_forwarded", _forwarded()),
                Chain("node_own", self._own()),
                Chain("node_marked", _marked()),
                Chain("nodes_arriving", arriving, hook("filter", "prerouting", _ARRIVING)),
                Chain(
                    "nodes_forwarded", forwarded + labelled, hook("filter", "prerouting", _CHOICE)
                ),
                Chain("nodes_own", own + labelled, hook("route", "output", _CHOICE)),
                Chain("nodes_source", list(self._source()), hook("nat", "postrouting", _SOURCE)),
                Chain(
                    "nodes_leaving",
                    [f"{_IS_MARKED} goto node_marked"],
                    hook("filter", "postrouting", _LEAVING),
                ),
            ],
        )

    def _each(self, rule: str) -> list[str]:
        """Returns a rule once for each family, with its tests of addresses filled in."""
        return [
            rule.replace("{from_node}", f"{HEADER[f]} saddr @{NODES}{f}")
            .replace("{to_node}", f"{HEADER[f]} daddr @{NODES}{f}")
            .replace("{to_no_pod}", f"{HEADER[f]} daddr != @universe{f}")
            .replace("{to_unreached}", f"{HEADER[f]} daddr @{UNREACHED}{f}")
            for f in (address.family for address in self.own)
        ]

    def _from_tunnel(self) -> Iterator[str]:
        for address in self.own:
            f, ip = address.family, HEADER[address.family]
            yield f"{ip} saddr @{NODES}{f} {ip} daddr {_bare(address)} goto fragments"
            # A relay may see only one direction.
            yield f"{ip} saddr @{NODES}{f} {ip} daddr @{RELAYED_TO}{f} notrack accept"

    def _opening(self) -> list[str]:
        """The mesh and the tunnels stay on the underlay, so no tunnel enters itself."""
        return [
            f"tcp dport {MESH_PORT} return",
            f"udp dport {_MESH_PORTS} return",
            f"udp sport {_MESH_PORTS} return",
            *self._each(f"{{to_unreached}} ct label set {_REQUESTS}"),
        ]

    def _own(self) -> list[str]:
        """IPVS sends the packets of pods from here, too."""
        ports = ", ".join(map(str, self.api_ports))
        strays = "ct state invalid,untracked"
        return [
            f"meta mark and {EGRESS_MASK:#010x} == {PROBE_MARK:#010x} accept",
            *when(ports, f"ct state new tcp dport {{ {ports} }} fib saddr type local accept"),
            "ct state new jump node_opening",
            # An error about a relayed packet quotes it.
            f"{strays} icmp type {{ {_ERRORS} }} {_MARKING}",
            f"{strays} icmpv6 type {{ {_ERRORS}, packet-too-big }} {_MARKING}",
            *self._each(f"ct state invalid {{to_unreached}} {_MARKING}"),
        ]

    def _source(self) -> Iterator[str]:
        """A translation that changes nothing keeps the masquerade away."""
        for address in self.own:
            ip, bare = HEADER[address.family], _bare(address)
            yield f"{_IS_MARKED} {ip} saddr {bare} snat {ip} to {bare}"
            yield f"{_IS_MARKED} {ip} saddr != {bare} snat {ip} to {bare} fully-random"


def names(stem: str) -> dict[Family, str]:
    """Returns the names of the sets with this stem."""
    return {family: f"{stem}{family}" for family in Family}


def _forwarded() -> list[str]:
    """A client outside the cluster gets into the tunnel only by a Service."""
    return [
        f"ct state new iifgroup {naming.POD_GROUP} jump node_opening",
        "ct state new ct status dnat jump node_opening",
        f"ct state untracked iifgroup {naming.TUNNEL_GROUP} {_MARKING}",
    ]


def _marked() -> list[str]:
    return [
        drop(f"oifgroup != {naming.TUNNEL_GROUP}", "the tunnel to this node has no route"),
        # The socket has chosen its MSS for the underlay.
        PortChange("tcp flags & syn != 0 tcp option maxseg size set rt mtu"),
        # The tunnel's own packet would inherit the mark.
        _CLEARED,
    ]


def _bare(address: Prefix) -> str:
    return format_address(address.family, address.address)
