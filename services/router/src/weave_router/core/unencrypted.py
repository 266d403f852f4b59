"""Why the packets to a peer do not pass through WireGuard, although encryption is not `off`."""

from __future__ import annotations

import enum
from collections.abc import Collection, Sequence

from weave_model.footprint import FOOTPRINT
from weave_model.prefix import Family, Prefix
from weave_router.core.encryption import Mode, Offer
from weave_router.core.mtu import MIN_IPV6_MTU


class Reason(enum.Enum):
    """The value is the sentence for the operator."""

    NO_OWN_KEY = "this node has no WireGuard key; `weave status` says why"
    ABSENT = "the mesh does not reach the peer"
    NO_DOCUMENT = "the router of the peer has not published its state"
    PEER_OFF = "encryption is off on the peer, or its release has none; see `weave status` there"
    NO_KEY = "the peer has no WireGuard key; `weave status` there says why"
    STRANGER = "the peer has another mesh secret; set the same WEAVE_PASSWORD on all nodes"
    NO_ANSWER = (
        f"the peer does not answer through WireGuard; open UDP {FOOTPRINT.wireguard_ports[0]} "
        f"and {FOOTPRINT.wireguard_ports[1]}, or UDP {FOOTPRINT.port}"
    )
    NO_RELAY = "no encrypted packets pass to its relay"
    RELAY = "its relay does not encrypt all packets; see `weave encryption status` there"
    FAST_PATH = "the fast path of this node is still on; see `weave status fastpath`"
    CHANGING = "this node is changing to encrypted packets"


def why_not_with_peer(offer: Offer | None, *, has_secret: bool, has_session: bool) -> Reason:
    """The reason of a node that has a key and sends straight to the peer.

    `offer` is None while the peer's document is not known. `has_secret`: both have a common mesh
    secret. `has_session`: the peer has answered through WireGuard.
    """
    if offer is None:
        return Reason.NO_DOCUMENT
    if offer.mode is Mode.OFF:
        return Reason.PEER_OFF
    if not offer.key:
        return Reason.NO_KEY
    if has_session:
        return Reason.CHANGING
    return Reason.NO_ANSWER if has_secret else Reason.STRANGER


def why_no_tunnels(
    underlay: Sequence[Prefix], ranges: Collection[Family], mtu: int, link: str = "the underlay"
) -> str:
    """Why encrypted tunnels to a node would carry no packets. Empty: they would.

    `underlay`: its addresses. A tunnel has the family of one of them, and inside WireGuard it ends
    at an overlay address of this family. `mtu`: the smallest one of encrypted tunnels, which use
    the device `link`.
    """
    if underlay and ranges and all(address.family not in ranges for address in underlay):
        family = "IPv6" if underlay[0].family is Family.IPV6 else "IPv4"
        return (
            f"encrypted tunnels over {family} need an {family} range: add one, or give this node "
            "an address of the other family"
        )
    if Family.IPV6 in ranges and mtu < MIN_IPV6_MTU:
        return (
            f"encryption leaves an MTU of {mtu}, and IPv6 needs {MIN_IPV6_MTU}: raise the MTU "
            f"of {link} by {MIN_IPV6_MTU - mtu} bytes, or remove the IPv6 range"
        )
    return ""
