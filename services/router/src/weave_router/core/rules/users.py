"""Rules that keep a process without root from sending as a pod.

Peers believe the source inside each tunnel packet of this node, and any process can write such a
datagram. A packet keeps its socket inside the tunnel, so the socket alone does not tell a forgery
from a packet that the process has sent to a pod. The latter gets a mark as it enters the VXLAN
device. Its tunnel packet inherits the mark, and only a privileged process can set one.

The rules go by port and not by content, because one packet can have several datagrams (UDP GSO).
Forwarded packets have no socket, so they fail the first test.
"""

from __future__ import annotations

from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.rules import short_ttl
from weave_router.core.rules.anchors import Anchor
from weave_router.core.rules.chain import Chain, drop, when
from weave_router.core.rules.closed_ports import VXLAN_PORTS, wireguard_port
from weave_router.core.rules.expressions import HEADER, hook
from weave_router.core.rules.wireguard import Encryption

# Its other uses end before a packet leaves the forward hook.
_WRAPPED = 0x00400000
_OF_USER = "meta skuid != 0"
OUTPUT = f"{_OF_USER} jump from_user"
_TO_TUNNEL = f"udp dport {VXLAN_PORTS[0]}-{VXLAN_PORTS[-1]}"
# The headers of IPv4, UDP, VXLAN, Ethernet and IPv4. The router's trials of ports are shorter.
_SHORTEST = 20 + 8 + 8 + 14 + 20
# After all chains of other programs, which may replace the whole mark.
_LAST = 1_000_000
FORGED = drop("counter name spoofed", "a process without root must not write tunnel packets")


def chains(encryption: Encryption) -> list[Chain]:
    """The chain that `OUTPUT` leads to, one at the last hook, and those behind them."""
    leaving = [
        f"oifgroup {naming.TUNNEL_GROUP} meta mark set meta mark or {_WRAPPED:#010x} accept",
        # The tunnel's own packets are untracked, unless another table sets a tracking zone.
        f"{_TO_TUNNEL} ct direction original goto user_to_others",
    ]
    return [
        Chain("from_user", _from_user()),
        Chain("user_to_nodes", _to_nodes(encryption)),
        Chain("users", [f"{_OF_USER} goto user_leaving"], hook("filter", "postrouting", _LAST)),
        Chain("user_leaving", leaving),
        Chain("user_to_others", _to_others(encryption)),
    ]


def _from_user() -> list[str]:
    """These rules come before those of other programs, which then see the mark as it was."""
    cleared = f"meta mark set meta mark and {0xFFFFFFFF ^ _WRAPPED:#010x}"
    return [
        f"meta mark and {_WRAPPED:#010x} != 0 {_TO_TUNNEL} {cleared} return",
        # IPV6_FREEBIND needs no privilege. A transparent proxy has one, and shows it by a mark.
        drop(
            "ip6 saddr @universe6 meta mark 0 fib saddr type != local counter name spoofed",
            "a process without root must not send from the address of a pod",
        ),
        Anchor.FROM_USER,
        f"{_TO_TUNNEL} goto user_to_nodes",
    ]


def _to_nodes(encryption: Encryption) -> list[str]:
    return [
        *_harmless(encryption),
        *(f"{HEADER[f]} daddr @peers{f} {FORGED}" for f in Family),
        f"fib daddr type local {FORGED}",
        *when(encryption.devices, f"oifname {encryption.names} {FORGED}"),
    ]


def _to_others(encryption: Encryption) -> list[str]:
    """A Service can lead to a peer, and no node knows all addresses of one. Answers pass."""
    return [
        *_harmless(encryption),
        f"oifgroup {naming.POD_GROUP} return",
        f"ct status dnat {FORGED}",
        # `user_to_nodes` has let only the tunnel's own packets pass to these.
        *(f"{HEADER[f]} daddr @peers{f} return" for f in Family),
        *when(encryption.devices, f"oifname {encryption.names} return"),
        short_ttl.SHORTEN,
    ]


def _harmless(encryption: Encryption) -> list[str]:
    """WireGuard may send to the spare port. No process can bind the port of one of its devices."""
    rounds = (naming.wireguard_round(device) or 0 for device in encryption.devices)
    ports = sorted(set(map(wireguard_port, rounds)))
    return [f"meta length < {_SHORTEST} return", *(f"udp sport {port} return" for port in ports)]
