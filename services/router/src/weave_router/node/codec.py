"""Converts protobuf messages to the model and back. Raises weave_model.errors.Invalid for messages
with impossible values."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import asdict
from ipaddress import ip_address
from typing import TypeVar

from google.protobuf.message import DecodeError, Message

from weave.gossip.v1 import gossip_pb2
from weave.router.v1 import documents_pb2, router_pb2, state_pb2
from weave_model.attachment import AttachmentKey
from weave_model.errors import Invalid
from weave_model.host_ports import HostPort
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_netlink.wireguard import KEY_BYTES
from weave_router.core import naming
from weave_router.core.attach.attachments import Attachment, Phase, Record
from weave_router.core.attach.identity import SandboxIdentity
from weave_router.core.chosen_mode import Choice, StoredMode
from weave_router.core.encryption import Mode, Offer
from weave_router.core.key_change import MAX_KEY_ROUND, Progress
from weave_router.core.mtu import MIN_IPV4_MTU
from weave_router.core.paths.path_choice import MAX_EXCEPTIONS, MAX_GATEWAYS, Reach
from weave_router.core.planner.inputs import Endpoint, Peer
from weave_router.core.rules.unmasqueraded import MAX_ALIASES
from weave_router.core.trust import MAX_SUBNETS, NAME_BYTES, NO_CONSENT, Consent
from weave_runtime.rpc.messages import (
    read_address,
    read_all,
    read_host,
    read_key,
    read_mac,
    read_route,
    read_workload,
    write_key,
    write_route,
    write_workload,
)

# gossip has the same limit for a peer, but the router does not rely on it.
MAX_ADDRESSES = 8
# gossip accepts two secrets. A later release may accept more.
MAX_SECRETS = 8
_BROADCAST = 0xFFFFFFFF
_MODES = {
    Mode.OFF: documents_pb2.ENCRYPTION_OFF,
    Mode.PERMISSIVE: documents_pb2.ENCRYPTION_PERMISSIVE,
    Mode.ON: documents_pb2.ENCRYPTION_ON,
}

T = TypeVar("T")
M = TypeVar("M", bound=Message)


def _read_packed(raw: bytes) -> Prefix:
    """An address of 4 or 16 bytes. Raises Invalid."""
    return _valid(lambda: Prefix.from_bytes(raw, len(raw) * 8))


def read_attachment(message: router_pb2.Attachment, subnets: Sequence[str] = ()) -> Attachment:
    """The requested attachment. Raises Invalid."""
    return _valid(
        lambda: Attachment(
            key=read_key(message.key),
            addresses=tuple(sorted(read_all(read_host, message.addresses, "addresses"))),
            routes=tuple(map(read_route, message.routes)),
            no_routes=message.no_routes,
            mtu=message.mtu,
            mac=read_mac(message.mac, "mac") if message.mac else b"",
            workload=read_workload(message.workload),
            generation=message.generation,
            netns_path=message.netns_path,
            subnets=tuple(map(Prefix.parse, subnets)),
            host_ports=tuple(
                HostPort(p.protocol, p.host_address, p.host_port, p.port)
                for p in message.host_ports
            ),
        )
    )


def write_attachment(attachment: Attachment) -> router_pb2.Attachment:
    """An attachment as a message."""
    return router_pb2.Attachment(
        key=write_key(attachment.key),
        addresses=map(str, attachment.addresses),
        routes=map(write_route, attachment.routes),
        no_routes=attachment.no_routes,
        mtu=attachment.mtu,
        mac=attachment.mac.hex(":"),
        workload=write_workload(attachment.workload),
        generation=attachment.generation,
        netns_path=attachment.netns_path,
        host_ports=(router_pb2.HostPort(**asdict(each)) for each in attachment.host_ports),
    )


def read_peer_name(text: str) -> PeerName:
    """A peer's name. Raises Invalid."""
    return _valid(lambda: PeerName.parse(text))


def read_peer(message: gossip_pb2.Peer) -> Peer:
    """A peer and its tunnel ends. Raises Invalid.

    Only the first MAX_ADDRESSES addresses count. Those that a node cannot have are left out.
    """
    own = _read_node_addresses(message.underlay_addresses, "underlay_addresses")
    external = _read_node_addresses(message.external_addresses, "external_addresses")
    link = _read_node_addresses(message.link_address.split(), "link_address")
    name = read_peer_name(message.name)
    of_node = _read_node_addresses(message.node_addresses, "node_addresses")
    internal = tuple(address for address in dict.fromkeys(own) if address in of_node)
    if set(link) & set(own):
        link = external = ()
    return Peer(name, own, link, external, internal)


def _read_node_addresses(texts: Sequence[str], what: str) -> tuple[Prefix, ...]:
    return tuple(filter(_can_be_a_node, (read_address(t, what) for t in texts[:MAX_ADDRESSES])))


def _can_be_a_node(address: Prefix) -> bool:
    found = ip_address(address.to_bytes())
    is_special = found.is_multicast or found.is_unspecified or found.is_loopback
    return not is_special and int(found) != _BROADCAST


def write_endpoint(endpoint: Endpoint, tunnel_mac: bytes) -> documents_pb2.Endpoint:
    """The document about this node for the data planes of other nodes."""
    return documents_pb2.Endpoint(
        overlay_addresses=[address.to_bytes() for address in endpoint.overlay],
        tunnel_mac=tunnel_mac,
        mtu=endpoint.mtu,
        direct=endpoint.is_direct,
        without_ipv6=not endpoint.has_ipv6,
        encryption=write_mode(endpoint.offer.mode),
        wireguard_key=endpoint.offer.key,
        next_wireguard_key=endpoint.offer.next_key,
        key_round=endpoint.offer.progress.round,
        uses_next_key=endpoint.offer.progress.uses_next,
        secret_ids=endpoint.offer.secret_ids,
        sends_clear=endpoint.sends_clear,
        encryption_choice=write_choice(endpoint.choice),
        trust=_write_consent(endpoint.offer.consent),
        # A peer of 0.4.0 uses the port only if it reads this.
        spare_port=True,
        checks_ttl=endpoint.checks_ttl,
        tunnels_nodes=endpoint.tunnels_nodes,
        aliases=[address.to_bytes() for address in endpoint.aliases],
    )


def read_endpoint(payload: bytes) -> Endpoint:
    """What the router of another node publishes about itself. Raises Invalid."""
    message = _parsed(documents_pb2.Endpoint, payload)
    _check_mtus([message.mtu])
    if len(message.overlay_addresses) > MAX_ADDRESSES:
        count = len(message.overlay_addresses)
        raise Invalid(f"{count} overlay addresses, at most {MAX_ADDRESSES} are allowed")
    return Endpoint(
        tuple(map(_read_packed, message.overlay_addresses)),
        message.mtu,
        is_direct=message.direct,
        has_ipv6=not message.without_ipv6,
        offer=_read_offer(message),
        sends_clear=message.sends_clear,
        choice=read_choice(message.encryption_choice),
        checks_ttl=message.checks_ttl,
        tunnels_nodes=message.tunnels_nodes,
        aliases=tuple(map(_read_packed, message.aliases[:MAX_ALIASES])),
    )


def write_mode(mode: Mode) -> documents_pb2.Encryption.ValueType:
    """The mode of encryption of a node."""
    return _MODES[mode]


def read_mode(mode: documents_pb2.Encryption.ValueType) -> Mode | None:
    """The mode of encryption. None: there is none, or it is one of a later release."""
    return next((known for known, number in _MODES.items() if number == mode), None)


def write_choice(choice: Choice | None) -> documents_pb2.EncryptionChoice | None:
    """A mode that was chosen for all nodes."""
    if choice is None:
        return None
    return documents_pb2.EncryptionChoice(mode=_MODES[choice.mode], at_unix_ms=choice.at_ms)


def read_choice(message: documents_pb2.EncryptionChoice) -> Choice | None:
    """A mode that was chosen for all nodes. None: there is none that this release knows."""
    mode = read_mode(message.mode)
    return Choice(message.at_unix_ms, mode) if mode is not None else None


def write_stored_mode(stored: StoredMode | None) -> state_pb2.EncryptionRecord | None:
    """The mode of encryption for the store."""
    if stored is None:
        return None
    return state_pb2.EncryptionRecord(
        mode=_MODES[stored.mode],
        option=_MODES[stored.option],
        choice=write_choice(stored.choice),
    )


def read_stored_mode(message: state_pb2.EncryptionRecord) -> StoredMode | None:
    """The mode of encryption from the store. None: there is none."""
    mode, option = read_mode(message.mode), read_mode(message.option)
    if mode is None or option is None:
        return None
    return StoredMode(mode, option, read_choice(message.choice))


def _read_offer(message: documents_pb2.Endpoint) -> Offer:
    """A mode of a later release counts as `permissive`: the node accepts encrypted packets."""
    for key in (message.wireguard_key, message.next_wireguard_key):
        if len(key) not in (0, KEY_BYTES):
            raise Invalid(f"WireGuard key of {len(key)} bytes, expected {KEY_BYTES}")
    if message.key_round > MAX_KEY_ROUND:
        raise Invalid(f"{message.key_round} changes of keys, at most {MAX_KEY_ROUND}")
    if len(message.secret_ids) > MAX_SECRETS:
        raise Invalid(f"{len(message.secret_ids)} mesh secrets, at most {MAX_SECRETS} are allowed")
    return Offer(
        read_mode(message.encryption) or Mode.PERMISSIVE,
        message.wireguard_key,
        message.next_wireguard_key,
        Progress(message.key_round, bool(message.next_wireguard_key), message.uses_next_key),
        tuple(message.secret_ids),
        _read_consent(message.trust),
    )


def _write_consent(consent: Consent) -> documents_pb2.Trust | None:
    if consent == NO_CONSENT:
        return None
    subnet = documents_pb2.Trust.Subnet
    return documents_pb2.Trust(
        subnets=[subnet(address=each.to_bytes(), length=each.length) for each in consent.subnets],
        accepted_peers=consent.packed,
        used=consent.is_used,
    )


def _read_consent(message: documents_pb2.Trust) -> Consent:
    if len(message.subnets) > MAX_SUBNETS:
        raise Invalid(f"{len(message.subnets)} trusted subnets, at most {MAX_SUBNETS} are allowed")
    if (size := len(message.accepted_peers)) % NAME_BYTES:
        raise Invalid(f"trusted peers of {size} bytes, expected {NAME_BYTES} for each")
    subnets = _valid(lambda: [Prefix.from_bytes(s.address, s.length) for s in message.subnets])
    return Consent(tuple(subnets), message.accepted_peers, message.used)


def write_reach(reach: Reach) -> documents_pb2.Paths:
    """What this node's router publishes about its tunnels."""
    return documents_pb2.Paths(
        exceptions=[
            documents_pb2.Paths.Exception(peer=peer, mtu=mtu, nat_relay=peer in reach.nat_relayed)
            for peer, mtu in reach.exceptions.items()
        ],
        incomplete=not reach.complete,
        gateways=[
            documents_pb2.Paths.Gateway(peer=peer, address=address.to_bytes())
            for peer, address in reach.gateways.items()
        ],
    )


def read_reach(payload: bytes) -> Reach:
    """What the router of another node publishes about its tunnels. Raises Invalid."""
    message = _parsed(documents_pb2.Paths, payload)
    if len(message.exceptions) > MAX_EXCEPTIONS:
        raise Invalid(f"{len(message.exceptions)} exceptions, at most {MAX_EXCEPTIONS} are allowed")
    _check_mtus(each.mtu for each in message.exceptions)
    exceptions = _valid(lambda: {PeerName(each.peer): each.mtu for each in message.exceptions})
    seen = message.gateways[:MAX_GATEWAYS]
    gateways = _valid(lambda: {PeerName(each.peer): _read_packed(each.address) for each in seen})
    relayed = frozenset(PeerName(each.peer) for each in message.exceptions if each.nat_relay)
    return Reach(exceptions, not message.incomplete, gateways, relayed)


def read_record(message: state_pb2.AttachmentRecord) -> Record:
    """An attachment from the store. Raises Invalid."""
    return Record(
        attachment=read_attachment(message.attachment),
        link=message.host_interface,
        phase=Phase.ACTIVE if message.active else Phase.PREPARED,
        mtu=message.mtu,
        routes=tuple(map(read_route, message.routes)),
        mac=read_mac(message.mac, "mac") if message.mac else b"",
        identity=_read_identity(message.sandbox) if message.HasField("sandbox") else None,
        is_separate=message.separate,
    )


def write_record(record: Record) -> state_pb2.AttachmentRecord:
    """An attachment for the store."""
    return state_pb2.AttachmentRecord(
        attachment=write_attachment(record.attachment),
        host_interface=record.link,
        active=record.phase is Phase.ACTIVE,
        mtu=record.mtu,
        routes=map(write_route, record.routes),
        mac=record.mac.hex(":"),
        sandbox=_write_identity(record.identity) if record.identity else None,
        separate=record.is_separate,
    )


def _read_identity(message: state_pb2.SandboxIdentity) -> SandboxIdentity:
    return SandboxIdentity(message.boot_id, message.device, message.inode, message.cookie)


def _write_identity(identity: SandboxIdentity) -> state_pb2.SandboxIdentity:
    return state_pb2.SandboxIdentity(
        boot_id=identity.boot_id,
        device=identity.device,
        inode=identity.inode,
        cookie=identity.cookie,
    )


def _check_mtus(mtus: Iterable[int]) -> None:
    """Raises Invalid for an MTU that the kernel would refuse for a route. 0 has another meaning."""
    for mtu in mtus:
        if mtu and mtu < MIN_IPV4_MTU:
            raise Invalid(f"MTU {mtu} is below {MIN_IPV4_MTU}")


def _parsed(kind: type[M], payload: bytes) -> M:
    try:
        return kind.FromString(payload)
    except DecodeError as error:
        raise Invalid(f"not a {kind.__name__}: {error}") from error


def _valid(read: Callable[[], T]) -> T:
    try:
        return read()
    except ValueError as error:
        raise Invalid(str(error)) from error


def write_own_item(
    key: AttachmentKey, addresses: Iterable[Prefix], device: str
) -> router_pb2.ListAttachmentsResponse.Item:
    """Addresses of the node itself. They are in use like any other, so ipam must know them."""
    return router_pb2.ListAttachmentsResponse.Item(
        attachment=router_pb2.Attachment(
            key=write_key(key), addresses=map(str, addresses), mac=naming.GATEWAY_MAC.hex(":")
        ),
        state=router_pb2.ATTACHMENT_STATE_ACTIVE,
        host_interface=device,
        sandbox_exists=True,
    )
