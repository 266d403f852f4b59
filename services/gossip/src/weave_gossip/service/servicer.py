"""The gRPC services Gossip and Coordination. gossip.proto describes them."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import aclosing, contextmanager
from pathlib import Path
from typing import Any

from weave.gossip.v1 import gossip_pb2, gossip_pb2_grpc
from weave_gossip.codec import rpc
from weave_gossip.codec.greeting import MAX_PROTOCOL, MIN_PROTOCOL
from weave_gossip.core.errors import InvalidDocument, NoRoute, PeerReachable
from weave_gossip.core.status import Connection
from weave_gossip.driver.driver import Driver
from weave_gossip.driver.views import Views
from weave_gossip.network.tcp_network import TcpNetwork
from weave_gossip.network.tcp_path.paths import Udp
from weave_gossip.service import problems, watches
from weave_gossip.service.settings import Settings
from weave_model.errors import Absent, Conflict, Invalid
from weave_model.problem import Problem
from weave_runtime.metrics.gathering import gather_failures
from weave_runtime.problems import problem_list
from weave_runtime.rpc.coordination import Coordination
from weave_runtime.rpc.watch import Removed, Upsert
from weave_runtime.store import unreadable
from weave_runtime.tasks import retried

# Messages are for small questions and answers. Larger data belongs in documents.
MAX_MESSAGE_BYTES = 64 << 10

Context = Any
# Returns those of the given nodes that have left the cluster.
DeletedNodes = Callable[[Iterable[str], Views], Awaitable[list[str]]]

# Only some nodes have these services, so a client cannot tell that one is down.
_OTHERS = ("host", "remote", "weave")


class GossipService(gossip_pb2_grpc.GossipServicer):
    """The interface of the mesh for processes on this node."""

    def __init__(
        self,
        driver: Driver,
        views: Views,
        settings: Settings,
        network: TcpNetwork,
        deleted_nodes: DeletedNodes,
        state_dir: Path | None = None,
        shared_address: Callable[[], str] = str,
        services: Sequence[tuple[str, str]] = (),
        unreached_nodes: Callable[[], Iterable[str]] = tuple,
    ) -> None:
        self._unreached_nodes = unreached_nodes
        self._others = [each for each in services if each[0] in _OTHERS]
        self._shared_address = shared_address
        self._state_dir = state_dir
        self._driver = driver
        self._views = views
        self._settings = settings
        self._network = network
        self._deleted_nodes = deleted_nodes

    async def Publish(
        self, request: gossip_pb2.PublishRequest, context: Context
    ) -> gossip_pb2.PublishResponse:
        with _mesh_errors():
            document = await self._driver.call_durably(
                lambda mesh, now: mesh.publish(request.topic, request.key, request.payload, now)
            )
        return gossip_pb2.PublishResponse(
            incarnation=document.incarnation, version=document.version
        )

    async def Withdraw(
        self, request: gossip_pb2.WithdrawRequest, context: Context
    ) -> gossip_pb2.WithdrawResponse:
        with _mesh_errors():
            await self._driver.call_durably(
                lambda mesh, now: mesh.withdraw(request.topic, request.key, now)
            )
        return gossip_pb2.WithdrawResponse()

    async def WatchDocuments(
        self, request: gossip_pb2.WatchDocumentsRequest, context: Context
    ) -> AsyncIterator[gossip_pb2.WatchDocumentsResponse]:
        async with aclosing(self._views.watch(request.topic, request.resume_token)) as events:
            async for event in events:
                yield watches.document_event(event)

    async def Quarantine(
        self, request: gossip_pb2.QuarantineRequest, context: Context
    ) -> gossip_pb2.QuarantineResponse:
        document_id = rpc.document_id_from_text(request.topic, request.writer, request.key)
        self._driver.call(
            lambda mesh, now: mesh.quarantine(
                document_id, request.incarnation, request.version, request.reason, now
            )
        )
        return gossip_pb2.QuarantineResponse()

    async def WatchPeers(
        self, request: gossip_pb2.WatchPeersRequest, context: Context
    ) -> AsyncIterator[gossip_pb2.WatchPeersResponse]:
        async for event in self._views.peers.subscribe(request.resume_token):
            yield watches.peer_event(event)

    async def Send(
        self, request: gossip_pb2.SendRequest, context: Context
    ) -> gossip_pb2.SendResponse:
        destination = rpc.peer_name_from_text(request.peer)
        if len(request.payload) > MAX_MESSAGE_BYTES:
            size = len(request.payload)
            raise Invalid(f"message of {size} bytes, over the limit of {MAX_MESSAGE_BYTES}")
        with _mesh_errors():
            self._driver.call(
                lambda mesh, now: mesh.send_unicast(
                    destination, request.topic, request.payload, now
                )
            )
        return gossip_pb2.SendResponse()

    async def Receive(
        self, request: gossip_pb2.ReceiveRequest, context: Context
    ) -> AsyncIterator[gossip_pb2.ReceiveResponse]:
        async with self._views.subscribed(request.topic) as messages:
            # Tells the caller that it gets all messages from now on.
            await context.send_initial_metadata(())
            while True:
                message = await messages.get()
                yield gossip_pb2.ReceiveResponse(
                    source=str(message.source), payload=message.payload
                )

    async def Connect(
        self, request: gossip_pb2.ConnectRequest, context: Context
    ) -> gossip_pb2.ConnectResponse:
        targets = rpc.targets_from_text(request.targets, self._settings.port)
        await self._driver.call_durably(
            lambda mesh, now: mesh.connect(
                list(map(str, targets)), replace=request.replace, now=now
            )
        )
        return gossip_pb2.ConnectResponse()

    async def Forget(
        self, request: gossip_pb2.ForgetRequest, context: Context
    ) -> gossip_pb2.ForgetResponse:
        targets = rpc.targets_from_text(request.targets, self._settings.port, to_dial=False)
        await self._driver.call_durably(lambda mesh, now: mesh.forget(list(map(str, targets)), now))
        return gossip_pb2.ForgetResponse()

    async def RemovePeer(
        self, request: gossip_pb2.RemovePeerRequest, context: Context
    ) -> gossip_pb2.RemovePeerResponse:
        name = rpc.peer_name_from_text(request.name)
        with _mesh_errors():
            await self._driver.call_durably(lambda mesh, now: mesh.remove_peer(name, now))
        return gossip_pb2.RemovePeerResponse()

    async def FindDeletedNodes(
        self, request: gossip_pb2.FindDeletedNodesRequest, context: Context
    ) -> gossip_pb2.FindDeletedNodesResponse:
        names = await self._deleted_nodes(request.names, self._views)
        return gossip_pb2.FindDeletedNodesResponse(names=names)

    async def FindTcpPath(
        self, request: gossip_pb2.FindTcpPathRequest, context: Context
    ) -> gossip_pb2.FindTcpPathResponse:
        peer = rpc.peer_name_from_text(request.peer)
        udp = Udp.OPEN if request.udp_open else Udp.BLOCKED if request.udp_blocked else Udp.UNKNOWN
        path = await self._network.find_tcp_path(peer, request.port, not request.only_existing, udp)
        if path.is_udp_open:
            return gossip_pb2.FindTcpPathResponse(udp_open=True)
        return gossip_pb2.FindTcpPathResponse(local_port=path.local_port)

    def problems(self) -> list[Problem]:
        """Returns its entries of the node's list, without a question to another service."""
        return self._problems(self._driver.ask(lambda mesh: mesh.queries.connections()))

    def _problems(self, connections: Sequence[Connection]) -> list[Problem]:
        collision = self._driver.ask(lambda mesh: mesh.queries.collision())
        quarantined = self._driver.ask(lambda mesh: mesh.queries.quarantined())
        known, port = self._views.peers.items, self._settings.port
        return [
            *problems.of_node(collision, self._shared_address(), self._driver.store_error),
            *problems.of_documents(quarantined, known),
            *problems.of_links(connections, known.values(), self._unreached_nodes(), port),
            *problems.of_versions(known.values()),
            *problem_list.failing(problems.SERVICE, retried.failures()),
            *problem_list.set_aside(problems.SERVICE, unreadable.files(self._state_dir)),
        ]

    async def GetStatus(
        self, request: gossip_pb2.GetStatusRequest, context: Context
    ) -> gossip_pb2.GetStatusResponse:
        of_others = await gather_failures(self._others)
        settings = self._settings
        status = self._driver.ask(lambda mesh: mesh.queries.status())
        offset_s = time.time() - self._driver.now()
        quarantined = self._driver.ask(lambda mesh: mesh.queries.quarantined())
        connections = self._driver.ask(lambda mesh: mesh.queries.connections())
        answer = gossip_pb2.GetStatusResponse(
            version=settings.version,
            name=str(settings.name),
            nickname=settings.nickname,
            min_protocol=MIN_PROTOCOL,
            max_protocol=MAX_PROTOCOL,
            encrypted=settings.is_encrypted,
            discovery=settings.discovery,
            port=settings.port,
            quarantined=[
                rpc.quarantined_to_proto(item, unix_offset_s=offset_s) for item in quarantined
            ],
            incarnation=self._driver.own_hello(0).incarnation,
            documents=status.documents,
            terminated_connections=status.terminated_connections,
            connection_limit=status.connection_limit,
            collision=self._driver.ask(lambda mesh: mesh.queries.collision()),
            shared_address=self._shared_address(),
            failing_work=retried.failures(),
            failing_work_of_others=() if request.brief else of_others,
            unreadable_records=unreadable.files(self._state_dir),
        )
        found = [*self._problems(connections), *problems.of_others(of_others)]
        answer.problem_list.extend(problem_list.write_problems(found))
        if not request.without_peers:
            peers = self._driver.ask(lambda mesh: mesh.queries.peer_links(is_brief=request.brief))
            answer.peers.extend(map(rpc.peer_links_to_proto, peers))
            answer.targets.extend(self._driver.ask(lambda mesh: mesh.queries.targets()))
            answer.connections.extend(self._connections(connections, offset_s))
        return answer

    def _connections(
        self, known: Iterable[Connection], offset_s: float
    ) -> list[gossip_pb2.Connection]:
        failures = self._network.failures
        connections = [
            rpc.connection_to_proto(
                self._network.as_connected(connection),
                is_encrypted=self._network.is_encrypted(connection.peer),
                unix_offset_s=offset_s,
                lost="" if connection.peer is None else failures.of(connection.peer),
            )
            for connection in known
        ]
        connections += [
            gossip_pb2.Connection(
                address=refused.address,
                state=gossip_pb2.CONNECTION_STATE_FAILED,
                last_error=refused.reason,
                settings_differ=refused.settings_differ,
            )
            for refused in failures.refused_inbound()
        ]
        return connections


class CoordinationService(gossip_pb2_grpc.CoordinationServicer):
    """Small values that all peers agree on."""

    def __init__(self, coordination: Coordination, *, is_local: bool = False) -> None:
        self._coordination = coordination
        self._is_local = is_local

    async def Get(self, request: gossip_pb2.GetRequest, context: Context) -> gossip_pb2.GetResponse:
        entry = await self._coordination.get(request.key)
        if entry is None:
            return gossip_pb2.GetResponse(is_local=self._is_local)
        return gossip_pb2.GetResponse(
            exists=True, revision=entry.revision, value=entry.value, is_local=self._is_local
        )

    async def CompareAndSwap(
        self, request: gossip_pb2.CompareAndSwapRequest, context: Context
    ) -> gossip_pb2.CompareAndSwapResponse:
        revision = await self._coordination.compare_and_swap(
            request.key, request.expected_revision, request.value
        )
        return gossip_pb2.CompareAndSwapResponse(revision=revision)

    async def Watch(
        self, request: gossip_pb2.WatchRequest, context: Context
    ) -> AsyncIterator[gossip_pb2.WatchResponse]:
        token = request.resume_token
        while True:
            async with aclosing(self._coordination.entries.subscribe(token)) as events:
                async for event in events:
                    if isinstance(event, Removed):
                        break
                    if not isinstance(event, Upsert) or event.key.startswith(request.prefix):
                        yield watches.entry_event(event)
            # Only a snapshot can tell that the store has lost a key.
            token = b""


@contextmanager
def _mesh_errors() -> Iterator[None]:
    try:
        yield
    except InvalidDocument as error:
        raise Invalid(str(error)) from error
    except NoRoute as error:
        raise Absent(str(error)) from error
    except PeerReachable as error:
        raise Conflict(str(error)) from error
