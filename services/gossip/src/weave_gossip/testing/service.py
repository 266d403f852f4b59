"""The fake of gossip serves Gossip, Coordination and Secrets for one peer of a fake mesh."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, Self

from weave.gossip.v1 import gossip_pb2, gossip_pb2_grpc, secrets_pb2, secrets_pb2_grpc
from weave.types.v1 import types_pb2
from weave_gossip.testing.mesh import Coordinated, Document, MeshPeer, Peer
from weave_model.errors import Invalid, NotReady
from weave_model.peer import PeerName
from weave_runtime.rpc.replication import NPC_AWAY
from weave_runtime.rpc.server import Server
from weave_runtime.rpc.watch import Upsert
from weave_runtime.rpc.watch_messages import event_encoder


class FakeGossip:
    """A gossip process: `async with` it to serve; enter it again and it has restarted."""

    def __init__(self, socket_path: Path, peer: MeshPeer, coordinated: Coordinated) -> None:
        self.socket_path = socket_path
        self.peer = peer
        self.coordination = FakeCoordination(coordinated)
        self._server: Server | None = None

    async def __aenter__(self) -> Self:
        self._server = Server(self.socket_path, ready=str, grace_s=0)
        self._server.add(gossip_pb2_grpc.add_GossipServicer_to_server, _Gossip(self.peer))
        self._server.add(gossip_pb2_grpc.add_CoordinationServicer_to_server, self.coordination)
        self._server.add(secrets_pb2_grpc.add_SecretsServicer_to_server, _Secrets(self.peer))
        await self._server.__aenter__()
        return self

    async def __aexit__(self, *exc: object) -> None:
        assert self._server
        await self._server.__aexit__(*exc)


class _Gossip(gossip_pb2_grpc.GossipServicer):
    def __init__(self, peer: MeshPeer) -> None:
        self._peer = peer

    async def Publish(self, request: gossip_pb2.PublishRequest, _context: Any) -> Any:
        document = self._peer.publish(request.topic, request.key, request.payload)
        return gossip_pb2.PublishResponse(
            incarnation=document.incarnation, version=document.version
        )

    async def Withdraw(self, request: gossip_pb2.WithdrawRequest, _context: Any) -> Any:
        self._peer.withdraw(request.topic, request.key)
        return gossip_pb2.WithdrawResponse()

    async def WatchDocuments(
        self, request: gossip_pb2.WatchDocumentsRequest, _context: Any
    ) -> AsyncIterator[gossip_pb2.WatchDocumentsResponse]:
        async for event in self._peer.documents(request.topic).subscribe(request.resume_token):
            yield _document_event(event)

    async def Quarantine(self, request: gossip_pb2.QuarantineRequest, _context: Any) -> Any:
        document = Document(
            request.topic,
            _name(request.writer),
            request.key,
            request.incarnation,
            request.version,
            b"",
        )
        self._peer.quarantine(document, request.reason)
        return gossip_pb2.QuarantineResponse()

    async def WatchPeers(
        self, request: gossip_pb2.WatchPeersRequest, _context: Any
    ) -> AsyncIterator[gossip_pb2.WatchPeersResponse]:
        def present(_: PeerName, peer: Peer) -> gossip_pb2.Peer:
            return _peer(peer, self._peer.name)

        encode = event_encoder(gossip_pb2.WatchPeersResponse, "peer", present, _removed_peer)
        async for event in self._peer.peers.subscribe(request.resume_token):
            yield encode(event)

    async def Send(self, request: gossip_pb2.SendRequest, _context: Any) -> Any:
        self._peer.send(_name(request.peer), request.topic, request.payload)
        return gossip_pb2.SendResponse()

    async def Receive(
        self, request: gossip_pb2.ReceiveRequest, _context: Any
    ) -> AsyncIterator[gossip_pb2.ReceiveResponse]:
        inbox = self._peer.open_inbox(request.topic)
        try:
            await _context.send_initial_metadata(())
            while True:
                source, payload = await inbox.get()
                yield gossip_pb2.ReceiveResponse(source=str(source), payload=payload)
        finally:
            self._peer.close_inbox(request.topic, inbox)

    async def Connect(self, request: gossip_pb2.ConnectRequest, _context: Any) -> Any:
        known = [] if request.replace else self._peer.targets
        self._peer.targets = list(dict.fromkeys((*known, *request.targets)))
        return gossip_pb2.ConnectResponse()

    async def Forget(self, request: gossip_pb2.ForgetRequest, _context: Any) -> Any:
        self._peer.targets = [t for t in self._peer.targets if t not in request.targets]
        return gossip_pb2.ForgetResponse()

    async def RemovePeer(self, request: gossip_pb2.RemovePeerRequest, _context: Any) -> Any:
        self._peer.remove_peer(_name(request.name))
        return gossip_pb2.RemovePeerResponse()

    async def FindDeletedNodes(
        self, request: gossip_pb2.FindDeletedNodesRequest, _context: Any
    ) -> Any:
        deleted = self._peer.mesh.deleted_nodes
        return gossip_pb2.FindDeletedNodesResponse(
            names=[name for name in request.names if name in deleted]
        )

    async def FindTcpPath(self, _request: gossip_pb2.FindTcpPathRequest, _context: Any) -> Any:
        raise NotReady("the peers of this mesh are simulated: they accept no connection")

    async def GetStatus(self, _request: gossip_pb2.GetStatusRequest, _context: Any) -> Any:
        return gossip_pb2.GetStatusResponse(
            name=str(self._peer.name),
            nickname=self._peer.nickname,
            incarnation=self._peer.incarnation,
            targets=self._peer.targets,
            quarantined=[
                gossip_pb2.GetStatusResponse.QuarantinedDocument(
                    topic=document.topic,
                    writer=str(document.writer),
                    key=document.key,
                    incarnation=document.incarnation,
                    version=document.version,
                    reason=reason,
                )
                for document, reason in (
                    (found.document, found.reason) for found in self._peer.quarantined.values()
                )
            ],
        )


class _Secrets(secrets_pb2_grpc.SecretsServicer):
    def __init__(self, peer: MeshPeer) -> None:
        self._peer = peer

    async def WatchSecrets(
        self, _request: secrets_pb2.WatchSecretsRequest, _context: Any
    ) -> AsyncIterator[secrets_pb2.WatchSecretsResponse]:
        secrets = [secrets_pb2.MeshSecret(id=id_, value=v) for id_, v in self._peer.secrets.items()]
        yield secrets_pb2.WatchSecretsResponse(snapshot_start=types_pb2.SnapshotStart())
        yield secrets_pb2.WatchSecretsResponse(secrets=secrets_pb2.MeshSecrets(secrets=secrets))
        yield secrets_pb2.WatchSecretsResponse(synced=types_pb2.Synced())
        await asyncio.Event().wait()


class FakeCoordination(gossip_pb2_grpc.CoordinationServicer):
    """Coordination whose back-end can be down: set `is_away`."""

    def __init__(self, coordinated: Coordinated) -> None:
        self._coordinated = coordinated
        self.is_away = False

    async def Get(self, request: gossip_pb2.GetRequest, _context: Any) -> Any:
        self._check()
        revision, value = self._coordinated.get(request.key)
        return gossip_pb2.GetResponse(exists=revision > 0, revision=revision, value=value)

    async def CompareAndSwap(self, request: gossip_pb2.CompareAndSwapRequest, _context: Any) -> Any:
        self._check()
        revision = self._coordinated.compare_and_swap(
            request.key, request.expected_revision, request.value
        )
        return gossip_pb2.CompareAndSwapResponse(revision=revision)

    async def Watch(
        self, request: gossip_pb2.WatchRequest, _context: Any
    ) -> AsyncIterator[gossip_pb2.WatchResponse]:
        self._check()
        async for event in self._coordinated.table.subscribe(request.resume_token):
            if not isinstance(event, Upsert) or event.key.startswith(request.prefix):
                yield _entry_event(event)

    def _check(self) -> None:
        if self.is_away:
            raise NotReady("the back-end of Coordination is unreachable")


def _document(_: tuple[PeerName, str], document: Document) -> gossip_pb2.Document:
    return gossip_pb2.Document(
        topic=document.topic,
        writer=str(document.writer),
        key=document.key,
        incarnation=document.incarnation,
        version=document.version,
        payload=document.payload,
    )


def _removed_document(place: tuple[PeerName, str]) -> gossip_pb2.WatchDocumentsResponse.Removed:
    writer, key = place
    return gossip_pb2.WatchDocumentsResponse.Removed(writer=str(writer), key=key)


def _removed_peer(name: PeerName) -> gossip_pb2.WatchPeersResponse.Removed:
    return gossip_pb2.WatchPeersResponse.Removed(name=str(name))


def _entry(key: str, entry: tuple[int, bytes]) -> gossip_pb2.WatchResponse.Entry:
    revision, value = entry
    return gossip_pb2.WatchResponse.Entry(key=key, revision=revision, value=value)


_document_event = event_encoder(
    gossip_pb2.WatchDocumentsResponse, "document", _document, _removed_document
)
_entry_event = event_encoder(gossip_pb2.WatchResponse, "entry", _entry)


def _peer(peer: Peer, own: PeerName) -> gossip_pb2.Peer:
    return gossip_pb2.Peer(
        name=str(peer.name),
        nickname=peer.nickname,
        self=peer.name == own,
        reachable=peer.reachable,
        incarnation=peer.incarnation,
        node_uid=peer.node_uid,
        collision=peer.collision,
        underlay_addresses=peer.underlay,
        features=[NPC_AWAY],
    )


def _name(text: str) -> PeerName:
    try:
        return PeerName.parse(text)
    except ValueError as error:
        raise Invalid(str(error)) from error
