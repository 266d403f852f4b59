"""Fakes of gossip and ipam. They implement the calls that the router uses."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from weave.gossip.v1 import gossip_pb2, secrets_pb2
from weave.gossip.v1.gossip_pb2_grpc import GossipServicer, add_GossipServicer_to_server
from weave.gossip.v1.secrets_pb2_grpc import SecretsServicer, add_SecretsServicer_to_server
from weave.ipam.v1 import ipam_pb2
from weave.ipam.v1.ipam_pb2_grpc import IpamServicer, add_IpamServicer_to_server
from weave.types.v1 import types_pb2
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import RingView
from weave_router.core.planner.inputs import Peer
from weave_runtime.rpc.messages import write_address
from weave_runtime.rpc.server import Server


@dataclass
class Facts:
    """The data that the fakes return. Call `changed()` after a change."""

    name: PeerName
    peers: Sequence[Peer]
    rings: Sequence[RingView]
    overlay: Sequence[Prefix]
    published: dict[tuple[str, str], bytes] = field(default_factory=dict)
    # Documents of other nodes, by topic and writer.
    documents: dict[tuple[str, str], bytes] = field(default_factory=dict)
    quarantined: list[str] = field(default_factory=list)
    # Whether the mesh sees the other peers. The first start of a router waits for their answer.
    sees_peers: bool = False
    # With a secret, the router sends nothing to a peer before it has its document.
    has_secret: bool = False
    change: asyncio.Event = field(default_factory=asyncio.Event)

    def changed(self) -> None:
        """Sends the new data to all watchers."""
        self.change.set()
        self.change = asyncio.Event()


class FakeGossip(GossipServicer):
    """Returns the peers of `Facts`, and stores published documents."""

    def __init__(self, facts: Facts) -> None:
        self._facts = facts

    async def WatchPeers(  # noqa: N802
        self, request: gossip_pb2.WatchPeersRequest, context: Any
    ) -> AsyncIterator[gossip_pb2.WatchPeersResponse]:
        while True:
            change = self._facts.change
            yield gossip_pb2.WatchPeersResponse(snapshot_start=types_pb2.SnapshotStart())
            for peer in self._facts.peers:
                message = gossip_pb2.Peer(
                    name=str(peer.name),
                    self=peer.name == self._facts.name,
                    reachable=peer.name == self._facts.name or self._facts.sees_peers,
                    underlay_addresses=map(write_address, peer.underlay),
                )
                yield gossip_pb2.WatchPeersResponse(peer=message)
            yield gossip_pb2.WatchPeersResponse(synced=types_pb2.Synced())
            await change.wait()

    async def WatchDocuments(  # noqa: N802
        self, request: gossip_pb2.WatchDocumentsRequest, context: Any
    ) -> AsyncIterator[gossip_pb2.WatchDocumentsResponse]:
        while True:
            change = self._facts.change
            yield gossip_pb2.WatchDocumentsResponse(snapshot_start=types_pb2.SnapshotStart())
            for (topic, writer), payload in self._facts.documents.items():
                if topic == request.topic:
                    document = gossip_pb2.Document(topic=topic, writer=writer, payload=payload)
                    yield gossip_pb2.WatchDocumentsResponse(document=document)
            yield gossip_pb2.WatchDocumentsResponse(synced=types_pb2.Synced())
            await change.wait()

    async def Receive(  # noqa: N802
        self, request: gossip_pb2.ReceiveRequest, context: Any
    ) -> AsyncIterator[gossip_pb2.ReceiveResponse]:
        """No other node asks anything."""
        await asyncio.Event().wait()
        yield gossip_pb2.ReceiveResponse()

    async def Quarantine(  # noqa: N802
        self, request: gossip_pb2.QuarantineRequest, context: Any
    ) -> gossip_pb2.QuarantineResponse:
        self._facts.quarantined.append(f"{request.topic} {request.writer}: {request.reason}")
        return gossip_pb2.QuarantineResponse()

    async def Publish(  # noqa: N802
        self, request: gossip_pb2.PublishRequest, context: Any
    ) -> gossip_pb2.PublishResponse:
        self._facts.published[request.topic, request.key] = request.payload
        return gossip_pb2.PublishResponse(incarnation=1, version=1)


class FakeSecrets(SecretsServicer):
    """The mesh has one secret, or none."""

    def __init__(self, facts: Facts) -> None:
        self._facts = facts

    async def WatchSecrets(  # noqa: N802
        self, request: secrets_pb2.WatchSecretsRequest, context: Any
    ) -> AsyncIterator[secrets_pb2.WatchSecretsResponse]:
        secret = secrets_pb2.MeshSecret(id="secret", value=bytes(32))
        secrets = secrets_pb2.MeshSecrets(secrets=[secret] if self._facts.has_secret else [])
        yield secrets_pb2.WatchSecretsResponse(snapshot_start=types_pb2.SnapshotStart())
        yield secrets_pb2.WatchSecretsResponse(secrets=secrets)
        yield secrets_pb2.WatchSecretsResponse(synced=types_pb2.Synced())
        await asyncio.Event().wait()


class FakeIpam(IpamServicer):
    """Returns the ring and the overlay address of `Facts`."""

    def __init__(self, facts: Facts) -> None:
        self._facts = facts

    async def WatchRing(  # noqa: N802
        self, request: ipam_pb2.WatchRingRequest, context: Any
    ) -> AsyncIterator[ipam_pb2.WatchRingResponse]:
        while True:
            change = self._facts.change
            yield ipam_pb2.WatchRingResponse(snapshot_start=types_pb2.SnapshotStart())
            for view in self._facts.rings:
                yield ipam_pb2.WatchRingResponse(ring=_ring_message(view))
            yield ipam_pb2.WatchRingResponse(synced=types_pb2.Synced())
            await change.wait()

    async def Allocate(  # noqa: N802
        self, request: ipam_pb2.AllocateRequest, context: Any
    ) -> ipam_pb2.AllocateResponse:
        assert request.key.container_id == "weave:expose"
        addresses = map(str, self._facts.overlay)
        return ipam_pb2.AllocateResponse(addresses=addresses, generation=1)

    async def List(  # noqa: N802
        self, request: ipam_pb2.ListRequest, context: Any
    ) -> ipam_pb2.ListResponse:
        return ipam_pb2.ListResponse()


@contextlib.asynccontextmanager
async def serving(facts: Facts, run_dir: Path) -> AsyncIterator[None]:
    """Serves both fakes at the addresses that a router with this run directory uses."""
    gossip = Server(run_dir / "gossip" / "api.sock", ready=str, grace_s=0)
    gossip.add(add_GossipServicer_to_server, FakeGossip(facts))  # type: ignore[abstract]
    gossip.add(add_SecretsServicer_to_server, FakeSecrets(facts))
    ipam = Server(run_dir / "ipam" / "api.sock", ready=str, grace_s=0)
    ipam.add(add_IpamServicer_to_server, FakeIpam(facts))  # type: ignore[abstract]
    async with gossip, ipam:
        yield


def _ring_message(view: RingView) -> ipam_pb2.RingView:
    return ipam_pb2.RingView(
        family=view.family,
        universe=str(view.universe),
        blocks=[ipam_pb2.OwnedBlock(prefix=str(b.prefix), owner=str(b.owner)) for b in view.blocks],
    )
