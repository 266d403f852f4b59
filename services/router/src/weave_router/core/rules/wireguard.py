"""Chains for nodes that encrypt the packets between them (docs/adr/0020)."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.rules.chain import Chain, PortChange, drop
from weave_router.core.rules.closed_ports import SPARE_PORT, TUNNEL_PORT, WIREGUARD_PORTS
from weave_router.core.rules.expressions import HEADER, hook

_AFTER_NAT = 150
_UDP, _FRAGMENT = 17, 44
# A message begins with its type and three zero bytes. The header of UDP has 64 bits.
IS_WIREGUARD = "@th,72,24 0"
MUST_ENCRYPT = "packets between nodes must be encrypted"


@dataclass(frozen=True, slots=True)
class Encryption:
    """What the rules have to do with encryption."""

    # The WireGuard devices.
    devices: tuple[str, ...] = ()
    # Packets between nodes must be encrypted.
    refuses_clear: bool = False
    # A process encrypts. It takes and gives packets of pods without VXLAN.
    is_process: bool = False
    # The node has trusted subnets.
    trusts: bool = False

    @property
    def clear_peers(self) -> tuple[str, ...]:
        """The stem of the sets whose addresses may use the tunnel without encryption, or none."""
        if not self.refuses_clear:
            return ("peers",)
        return ("trusted",) if self.trusts else ()

    @property
    def verdicts(self) -> dict[str, str]:
        """What happens to unencrypted tunnel packets, by the stem of a set, in this order."""
        accepted = dict.fromkeys(self.clear_peers, "notrack accept")
        return accepted | ({"peers": drop("", MUST_ENCRYPT)} if self.refuses_clear else {})

    @property
    def names(self) -> str:
        """The devices in the syntax of nft."""
        names = ", ".join(f'"{device}"' for device in self.devices)
        return names if len(self.devices) == 1 else f"{{ {names} }}"

    @property
    def tunnels(self) -> str:
        """The devices that packets between pods of two nodes pass, in the same syntax."""
        inner = self.devices if self.is_process else ()
        return "{ " + ", ".join(f'"{name}"' for name in (*naming.VXLAN.values(), *inner)) + " }"


def chains(encryption: Encryption) -> Iterator[Chain]:
    """The chains that other nodes do not need."""
    if encryption.devices:
        yield Chain("from_wireguard", _from_wireguard())
        yield Chain("quotes", _quotes())
    after_nat = hook("filter", "postrouting", _AFTER_NAT)
    if encryption.is_process and encryption.devices:
        yield Chain("masqueraded", _masqueraded(encryption), after_nat)
    if encryption.refuses_clear:
        yield Chain("guard_clear", _guard_clear(encryption), after_nat)


def datagrams(encryption: Encryption, address: str) -> list[str]:
    """Rules that accept the datagrams of WireGuard early. `address` is a test without its family,
    such as `saddr @peers`.

    VXLAN alone passes the rules with up to 64 KiB at once, but these datagrams one by one.
    """
    ports = f"udp dport {WIREGUARD_PORTS[0]}-{WIREGUARD_PORTS[-1]}"
    return [f"{ports} {HEADER[f]} {address}{f} accept" for f in Family if encryption.devices]


def from_spare_port() -> list[str]:
    """Leads packets to the device that would get them from its own port. Their source becomes the
    spare port, so WireGuard answers to that of the other node."""
    return [
        PortChange(
            f"udp dport {SPARE_PORT} udp sport {port} {IS_WIREGUARD} "
            f"{HEADER[f]} saddr @peers{f} udp sport set {SPARE_PORT} udp dport set {port}"
        )
        for f in Family
        for port in WIREGUARD_PORTS
    ]


def _from_wireguard() -> list[str]:
    """WireGuard has checked that the source belongs to the peer."""
    return [f"udp dport {TUNNEL_PORT} fib daddr type local notrack accept", "goto from_tunnel"]


def _quotes() -> list[str]:
    """A decrypted VXLAN packet comes from the peer's underlay address. An ICMP error about it, such
    as that of a host firewall, would take the underlay and quote the pod's packet."""
    errors = "destination-unreachable, time-exceeded, parameter-problem"
    # The quote begins at bit 64. These are its protocol and its destination port.
    quoted4 = f"@th,136,8 {_UDP} @th,240,16 {TUNNEL_PORT}"
    quoted6 = f"@th,112,8 {_UDP} @th,400,16 {TUNNEL_PORT}"
    # After a failed reassembly, a fragment header comes before the port.
    fragment6 = f"@th,112,8 {_FRAGMENT} @th,464,16 {TUNNEL_PORT}"
    return [
        drop(test, "an ICMP error must not quote a decrypted packet")
        for test in (
            f"ip saddr @universe4 icmp type {{ {errors} }} {quoted4}",
            f"ip6 saddr @universe6 icmpv6 type {{ {errors} }} {quoted6}",
            f"ip6 saddr @universe6 icmpv6 type time-exceeded {fragment6}",
        )
    ]


def _masqueraded(encryption: Encryption) -> list[str]:
    """The process takes a packet for one of the tunnel if it has the address of this node, as all
    masqueraded packets have. So do answers from behind a port of this node."""
    return [
        drop(
            f"oifname {encryption.names} {translated} udp dport {TUNNEL_PORT}",
            "a translated packet must not pass for one of the tunnel",
        )
        for translated in ("ct status snat", "ct status dnat ct direction reply")
    ]


def _guard_clear(encryption: Encryption) -> list[str]:
    """Packets to pods of other nodes leave through a tunnel, and the tunnel's own by WireGuard."""
    allowed = (
        "{ " + ", ".join(f'"{d}"' for d in (*naming.VXLAN.values(), *encryption.devices)) + " }"
    )
    unencrypted = "a packet to a pod would leave the node unencrypted"
    return [
        # A pod of this node may have an address in a block of another node.
        f"oifgroup {naming.POD_GROUP} accept",
        *(drop(f"{HEADER[f]} daddr @remote{f} oifname != {allowed}", unencrypted) for f in Family),
        # If a pod of this node has lost its route, a decrypted packet takes the default route.
        # So does a reset that npc sends in the name of another pod.
        *(
            drop(
                f"{origin} oifname != {allowed} {HEADER[f]} daddr @universe{f} "
                f"rt {HEADER[f]} nexthop != @universe{f}",
                unencrypted,
            )
            for f in Family
            for origin in (f"iifname {allowed}", f"{HEADER[f]} saddr @universe{f} tcp flags rst")
        ),
        # Addresses without a known owner. The host itself may have a network inside the universe.
        *(
            drop(
                f"iifgroup {naming.POD_GROUP} {HEADER[f]} daddr @universe{f} oifname != {allowed}",
                unencrypted,
            )
            for f in Family
        ),
    ]
