"""What the node learns from ipam and gossip. While they are down, the last known state stays."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable
from contextlib import aclosing
from pathlib import Path
from typing import TYPE_CHECKING

from weave.gossip.v1 import gossip_pb2, secrets_pb2
from weave.ipam.v1 import ipam_pb2
from weave_model.attachment import NODE_CONTAINER_ID, AttachmentKey
from weave_model.errors import Conflict, DomainError, Invalid
from weave_model.prefix import Family, Prefix
from weave_model.ring import RingView
from weave_router.core.planner.inputs import Peer
from weave_router.core.shared_keys import MeshSecret
from weave_router.node import codec
from weave_router.node.node import Node
from weave_router.node.problems import Problem
from weave_runtime.filesystem import cluster_ranges
from weave_runtime.rpc.client import follow
from weave_runtime.rpc.messages import read_all, read_interface, read_ring, write_key
from weave_runtime.rpc.status import domain_errors
from weave_runtime.rpc.watch_messages import event_decoder
from weave_runtime.tasks.pulse import pulse

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub
    from weave.gossip.v1.secrets_pb2_grpc import SecretsAsyncStub
    from weave.ipam.v1.ipam_pb2_grpc import IpamAsyncStub

# Weave Net's own name for the node's address in the overlay.
OVERLAY_KEY = AttachmentKey("weave", NODE_CONTAINER_ID, "weave")
# ipam waits for ring and space until the deadline. Then the router calls again.
_ALLOCATE_TIMEOUT_S = 30.0
_RETRY_S = 1.0
# How soon the router notices that the ring gives the node's address to another peer.
_CHECK_S = 5.0
_NAMES = 5

log = logging.getLogger(__name__)


async def follow_ring(node: Node, ipam: IpamAsyncStub) -> None:
    """Keeps the node's rings equal to those of ipam forever."""
    decode = event_decoder(_read_ring)
    request = ipam_pb2.WatchRingRequest()
    async with aclosing(follow("ring", ipam.WatchRing, request, decode)) as states:
        async for state in states:
            rings = {family: ring for family, ring in state.items.items() if ring is not None}
            if rings:
                # An ipam that has lost its state learns its rings one after the other.
                families = {each.family for each in node.settings.ipalloc_range}
                kept = {f: ring for f, ring in (node.mesh.rings or {}).items() if f in families}
                node.mesh.learn_rings(kept | rings)
                node.on_peers()


async def follow_cluster(node: Node, run_dir: Path) -> None:
    """Keeps the addresses of Services, and the mismatches with the cluster, current forever."""

    def learn(found: cluster_ranges.ClusterRanges) -> None:
        node.host.learn_services(found.services)
        node.host.learn_api_ports(found.api_ports)
        node.problems.tell("cluster", [Problem(kind, text) for kind, text in found.warnings])
        node.problems.tell("old pods", _without_network(node, found.old_pods))
        node.on_change()

    await cluster_ranges.follow(run_dir, learn)


def _without_network(node: Node, old_pods: Iterable[tuple[str, Prefix]]) -> list[Problem]:
    names = sorted({name for name, held in old_pods if not node.attachments.link_of(held)})
    more = f" and {len(names) - _NAMES} more" if len(names) > _NAMES else ""
    text = (
        "pods have addresses of the range from a former network, and weave-net does not connect "
        f"them: {', '.join(names[:_NAMES])}{more}"
    )
    return [Problem("pod-without-network", text)] if names else []


async def follow_peers(
    node: Node, gossip: GossipAsyncStub, may_be_new: Callable[[], bool] = lambda: False
) -> None:
    """Keeps the node's peers equal to those of gossip forever. The node's own name
    comes from there, too. Raises Conflict for another name if the machine `may_be_new`."""
    decode = event_decoder(_read_peer, lambda message: str(message.name))
    request = gossip_pb2.WatchPeersRequest()
    async with aclosing(follow("peers", gossip.WatchPeers, request, decode)) as states:
        async for state in states:
            known = [entry for entry in state.items.values() if entry is not None]
            own = next((peer.name for peer, message in known if message.self), node.own.name)
            if node.own.name not in (None, own) and may_be_new():
                raise Conflict(f"gossip is the new peer {own}: the router must start again")
            node.mesh.learn_peers(peer for peer, _ in known)
            node.mesh.learn_nicknames({peer.name: message.nickname for peer, message in known})
            for peer, message in known:
                if message.self and node.own.learn_name(peer.name, peer.underlay):
                    log.info("Our name is %s", node.mesh.title(peer.name))
            node.mesh.learn_present(peer.name for peer, message in known if message.reachable)
            node.mesh.learn_links(
                (peer.name for peer, message in known if message.link_address),
                has_external=any(peer.external for peer, message in known if message.self),
            )
            node.on_peers()


async def follow_secrets(node: Node, gossip: SecretsAsyncStub) -> None:
    """Keeps the node's secrets equal to those of gossip forever. A new gossip may have others."""
    decode = event_decoder(_read_secrets)
    request = secrets_pb2.WatchSecretsRequest()
    async with aclosing(follow("secrets", gossip.WatchSecrets, request, decode)) as states:
        async for state in states:
            node.mesh.learn_secrets(next(iter(state.items.values()), ()))
            node.on_change()


async def follow_overlay_address(node: Node, ipam: IpamAsyncStub) -> None:
    """Keeps an overlay address that the ring gives to this node forever.

    ipam returns the same address again and again. If it belongs to another peer now, ipam returns
    another address.
    """
    while True:
        await own_overlay_address(node, ipam)
        await pulse(_CHECK_S)
        while not _has_lost_address(node):
            await pulse(_CHECK_S)


def _has_lost_address(node: Node) -> bool:
    rings = node.mesh.rings or {}
    return any(
        ring.owner_of(address) != node.own.name
        for address in node.own.overlay or ()
        if (ring := rings.get(address.family)) is not None
    )


async def own_overlay_address(node: Node, ipam: IpamAsyncStub) -> None:
    """Obtains the node's address in the overlay. The previous one stays until then."""
    request = ipam_pb2.AllocateRequest(key=write_key(OVERLAY_KEY))
    while True:
        try:
            with domain_errors():
                answer = await ipam.Allocate(request, timeout=_ALLOCATE_TIMEOUT_S)
        except DomainError as error:
            log.debug("no overlay address yet", extra={"reason": str(error)})
            await asyncio.sleep(_RETRY_S)
            continue
        overlay = tuple(host for host, _ in read_all(read_interface, answer.addresses, "addresses"))
        if node.own.learn_overlay(overlay):
            log.info("overlay address", extra={"addresses": ", ".join(map(str, overlay))})
            node.on_change()
        return


def _read_secrets(message: secrets_pb2.MeshSecrets) -> tuple[str, tuple[MeshSecret, ...]]:
    return "", tuple(MeshSecret(each.id, each.value) for each in message.secrets)


def _read_ring(message: ipam_pb2.RingView) -> tuple[Family, RingView | None]:
    try:
        return Family(message.family), read_ring(message)
    except (Invalid, ValueError) as error:
        log.error("ignored an invalid ring", extra={"reason": str(error)})  # noqa: TRY400 - not ours
        return Family.IPV4 if message.family != Family.IPV6 else Family.IPV6, None


def _read_peer(message: gossip_pb2.Peer) -> tuple[str, tuple[Peer, gossip_pb2.Peer] | None]:
    try:
        return message.name, (codec.read_peer(message), message)
    except Invalid as error:
        log.error("ignored an invalid peer", extra={"reason": str(error)})  # noqa: TRY400 - not ours
        return message.name, None
