"""Rules for packets that take the spare port, and for trials of ports (docs/adr/0020).

The rules change the port before connection tracking. So the kernel keeps no state for it, and later
chains see the usual port.
"""

from __future__ import annotations

from collections.abc import Iterator

from weave_model.prefix import Family
from weave_router.core.rules.chain import Chain, PortChange, drop, when
from weave_router.core.rules.closed_ports import (
    ALL_PORTS,
    SPARE_PORT,
    TUNNEL_PORT,
    UDP,
    WIREGUARD_PORTS,
)
from weave_router.core.rules.expressions import HEADER, WHOLE
from weave_router.core.rules.wireguard import IS_WIREGUARD, MUST_ENCRYPT, Encryption

# The first bytes of a trial's datagram. Those of VXLAN and WireGuard have three zero bytes.
TRIAL_MARK = b"weav"
# The header of UDP has 64 bits.
_FIRST_BYTES = "@th,64,32"
IS_TRIAL = f"{_FIRST_BYTES} 0x{TRIAL_MARK.hex()}"
IS_NO_TRIAL = f"{_FIRST_BYTES} != 0x{TRIAL_MARK.hex()}"
# RFC 7348: only the flag for a valid VNI is set.
IS_VXLAN = f"{_FIRST_BYTES} 0x08000000"
# nft changes no port of UDP after a test that names other protocols, too.
_WHOLE = WHOLE | {Family.IPV6: f"ip6 nexthdr {UDP}"}
# Each datagram wakes the router, so a peer must not be able to flood it.
_TRIAL_LIMIT = "limit rate 1000/second burst 200 packets"


def chains(encryption: Encryption) -> list[Chain]:
    """The chains that `guard` leads to."""
    return [Chain("trial", _trial()), Chain("spare_port", _spare_port(encryption))]


def to_trial() -> str:
    """For `guard`. A trial of the tunnel port must not reach the tunnel."""
    return f"{IS_TRIAL} udp dport {TUNNEL_PORT}-{ALL_PORTS[-1]} jump trial"


def to_spare_port() -> str:
    """For `guard`. Packets that this node forwards keep their port."""
    return f"udp dport {SPARE_PORT} fib daddr type local jump spare_port"


def inward() -> list[str]:
    """For `mesh_in`. Only trials of peers reach the socket of the router."""
    allowed = (f"{IS_TRIAL} {HEADER[f]} saddr @spare{f} {_TRIAL_LIMIT} accept" for f in Family)
    others = drop("", "the fallback port is only for the tunnels and port probes of peers")
    return [f"udp dport {SPARE_PORT} {rule}" for rule in (*allowed, others)]


def outward(encryption: Encryption) -> list[str]:
    """For `guard_out`. Trusted peers use only the tunnel port."""
    verdict = drop("", MUST_ENCRYPT) if encryption.refuses_clear else "notrack accept"
    return [
        f"udp dport {SPARE_PORT} {IS_VXLAN} {HEADER[f]} daddr @peers{f} {verdict}" for f in Family
    ]


def _trial() -> list[str]:
    """Leads a trial to the socket of the router. The tested port belongs to a tunnel."""
    moved = f"fib daddr type local udp dport set {SPARE_PORT} accept"
    return [PortChange(f"{HEADER[f]} saddr @spare{f} {moved}") for f in Family]


def _spare_port(encryption: Encryption) -> list[str]:
    return [
        *when(not encryption.refuses_clear, *_to_tunnel_port()),
        *when(encryption.devices, *_to_wireguard_ports()),
    ]


def _to_tunnel_port() -> Iterator[str]:
    for f in Family:
        allowed = f"udp dport {SPARE_PORT} {IS_VXLAN} {HEADER[f]} saddr @spare{f}"
        moved = f"udp dport set {TUNNEL_PORT}"
        # A tracked and an untracked fragment could never be reassembled.
        yield PortChange(f"{allowed} {_WHOLE[f]} {moved} notrack accept")
        yield PortChange(f"{allowed} {moved} accept")


def _to_wireguard_ports() -> list[str]:
    # The source port stays. So WireGuard answers to the usual port, whatever the peer does.
    return [
        PortChange(
            f"udp sport {port} {IS_WIREGUARD} {HEADER[f]} saddr @reopened{f} udp dport set {port}"
        )
        for f in Family
        for port in WIREGUARD_PORTS
    ]
