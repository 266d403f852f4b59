"""Names and hardware addresses that the router derives. All nodes and all
restarts derive the same."""

from __future__ import annotations

import base64
import hashlib

from weave_model.attachment import AttachmentKey, ContainerId
from weave_model.footprint import FOOTPRINT
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix

BRIDGE = FOOTPRINT.bridge
VXLAN = dict(zip(Family, FOOTPRINT.vxlan_devices, strict=True))
_WIREGUARD = "weave-wg"
_OWN_DEVICES = frozenset({BRIDGE, *VXLAN.values()})
# Carries copies of multicast between nodes.
GROUPS_DEVICE = "weave-groups"
POD_LINK_PREFIX = FOOTPRINT.pod_link_prefix
# Links of the router's own two pods (`probe_pods`). `pod_link` never returns these names.
PROBE_LINKS = (f"{POD_LINK_PREFIX}probe1", f"{POD_LINK_PREFIX}probe2")
# Device groups (IFLA_GROUP). The rules test them for each packet, and an integer compares faster
# than a name. The first two digits are the protocol of our routes.
POD_GROUP = 8401
TUNNEL_GROUP = 8402

# The hardware address of the gateway of every pod on every node. So a pod's neighbour entry never
# becomes outdated. The bridge has it, too: without an explicit address, a bridge takes that of its
# ports, which come and go.
GATEWAY_MAC = bytes.fromhex("0eeeeeeeee01")
# The gateway as a pod sees it. The IPv4 address also stays on our devices forever, because the
# kernel removes a device's routes with its last IPv4 address.
GATEWAY_IPV4 = Prefix.parse("169.254.1.1/32")
GATEWAY_IPV6 = Prefix.parse("fe80::1/128")
# The gateway for unused addresses. It does not exist, and the rules refuse its packets.
NOWHERE = {Family.IPV4: Prefix.parse("169.254.1.2"), Family.IPV6: Prefix.parse("fe80::2")}
_LINK_LOCAL = Prefix.parse("169.254.0.0/16"), Prefix.parse("fe80::/10")

# Linux: IFALIASZ is 256 with the terminating zero.
MAX_ALIAS_LENGTH = 255


def pod_link(key: AttachmentKey, attempt: int = 0) -> str:
    """The name of an attachment's host end. If it is taken, a higher `attempt` gives another one.

    7 characters of base 32 are 35 bits. The chance that two of 250 attachments share a name is one
    in a million.
    """
    digest = hashlib.sha256(f"{key}\0{attempt}".encode()).digest()
    return POD_LINK_PREFIX + base64.b32encode(digest)[:7].decode().lower()


def alias(key: AttachmentKey) -> str:
    """The ifalias of the host end. Raises ValueError if it is too long for the kernel."""
    value = str(key)
    if len(value.encode()) > MAX_ALIAS_LENGTH:
        raise ValueError(
            f"attachment {value!r} has {len(value)} characters, but the kernel allows only "
            f"{MAX_ALIAS_LENGTH}"
        )
    return value


def parse_alias(value: str) -> AttachmentKey | None:
    """The attachment that an ifalias names. None if it names none."""
    parts = value.split("/")
    if len(parts) != 3:
        return None
    try:
        return AttachmentKey(parts[0], ContainerId(parts[1]), parts[2])
    except ValueError:
        return None


def wireguard(round_: int) -> str:
    """The name of the WireGuard device for this round of keys."""
    return f"{_WIREGUARD}{round_ or ''}"


def wireguard_round(name: str) -> int | None:
    """The round of keys of a WireGuard device. None: it is another device."""
    number = name.removeprefix(_WIREGUARD)
    if name == _WIREGUARD:
        return 0
    is_number = number != name and number.isascii() and number.isdigit() and number[0] != "0"
    return int(number) if is_number else None


def is_own_device(name: str) -> bool:
    """Is it a device of the router, other than the link of a pod?"""
    return name in _OWN_DEVICES or wireguard_round(name) is not None


def is_link_local(address: Prefix) -> bool:
    """Whether a network manager can give a device this address without asking a server."""
    return any(each.contains(address) for each in _LINK_LOCAL)


def tunnel_alias(peer: PeerName) -> str:
    """The ifalias of a VXLAN device. It holds the peer's name, so gossip can read it there after a
    loss of its state."""
    return f"weave peer {peer}"


def tunnel_mac(peer: PeerName) -> bytes:
    """The hardware address of a peer's VXLAN devices.

    It is a hash. Names given by hand may differ only in the two bits that are fixed in a unicast,
    locally administered address.
    """
    digest = hashlib.sha256(b"tunnel " + peer).digest()
    return bytes([(digest[0] & 0xFC) | 0x02]) + digest[1:6]


def tunnel_link_local(peer: PeerName) -> Prefix:
    """The link-local address of a peer's tunnel end. IPv6 routes use it as the gateway."""
    return Prefix.host(Family.IPV6, int.from_bytes(peer.link_local, "big"))


def pod_mac(address: Prefix) -> bytes:
    """The hardware address of a pod. The same first address always gives the same one."""
    if address.family is Family.IPV4:
        return b"\x0a\x20" + address.to_bytes()
    digest = hashlib.sha256(address.to_bytes()).digest()
    return b"\x0a\x26" + digest[:4]
