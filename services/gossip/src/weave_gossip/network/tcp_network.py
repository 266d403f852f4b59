"""Connects the driver to TCP: accepts, dials and closes links."""

from __future__ import annotations

import asyncio
import itertools
import logging
from collections.abc import Callable, Mapping
from dataclasses import replace

from weave_gossip.codec.greeting import Greeting
from weave_gossip.core.effects import LinkId
from weave_gossip.core.keys.signatures import Signer
from weave_gossip.core.membership.directory import addresses_of
from weave_gossip.core.messages import Hello, Message, Refusal, RefusalCode
from weave_gossip.core.status import Connection, ConnectionState
from weave_gossip.driver.driver import Driver
from weave_gossip.driver.nat import path_hosts
from weave_gossip.driver.views import Views
from weave_gossip.network.address_changes import has_address
from weave_gossip.network.errors import LinkError
from weave_gossip.network.failures import Failures
from weave_gossip.network.link.dialler import dial
from weave_gossip.network.link.framing import PlainStream
from weave_gossip.network.link.handshake import Agreed, agree, greet
from weave_gossip.network.link.link import EstablishedLink
from weave_gossip.network.link.tls import TlsContexts
from weave_gossip.network.one_cluster import OneCluster
from weave_gossip.network.tcp_path.paths import TcpPath, TcpPaths, Udp
from weave_gossip.network.tcp_path.proof import Member
from weave_model.peer import PeerName
from weave_model.target import Target, parse_target
from weave_runtime.observability.logs import once_per

log = logging.getLogger(__name__)
log.addFilter(once_per(60))


def find_member(driver: Driver, peer: PeerName) -> Member | None:
    """What the mesh knows of a peer that asks for a TCP path. None: it is unknown."""
    key, addresses = driver.ask(lambda mesh: (mesh.queries.key(peer), mesh.queries.addresses(peer)))
    return Member(key, {parse_target(each, 1).host for each in addresses}) if key else None


class TcpNetwork:
    """Implements `Network` for the driver and `Side` for handshakes."""

    def __init__(
        self,
        driver: Driver,
        greeting: Greeting,
        contexts: Mapping[bytes, TlsContexts],
        default_port: int,
        signer: Signer,
        tcp_paths: TcpPaths,
        views: Views,
        cluster_uid: Callable[[], str] = str,
    ) -> None:
        self._cluster = OneCluster(cluster_uid, views.peers.items, driver.now)
        self._views = views
        self._driver = driver
        self._tcp_paths = tcp_paths
        self.greeting = greeting
        self.contexts = contexts
        self._default_port = default_port
        self._signer = signer
        self._links: dict[LinkId, EstablishedLink] = {}
        self._ids = itertools.count(1)
        self._dials: set[asyncio.Task[None]] = set()
        self._hellos: dict[LinkId, Hello] = {}
        self._encrypted: set[LinkId] = set()
        # For links that came up at an external address: that endpoint.
        self._external: dict[LinkId, str] = {}
        self.failures = Failures(driver.now)
        self.first_link = asyncio.Event()

    def is_encrypted(self, peer: PeerName | None) -> bool:
        """Whether there is an encrypted link to this peer."""
        return any(self._hellos[link].name == peer for link in self._encrypted)

    def as_connected(self, connection: Connection) -> Connection:
        """The connection with the external address at which it came up, if it did."""
        if connection.state is ConnectionState.ESTABLISHED:
            for link, endpoint in self._external.items():
                if self._hellos[link].name == connection.peer:
                    return replace(connection, address=endpoint)
        return connection

    # Side

    def sign(self, data: bytes) -> bytes:
        """See Side."""
        return self._signer.sign(data)

    def own_hello(self, epoch: int) -> Hello:
        """See Side."""
        return replace(self._driver.own_hello(epoch), cluster_uid=self._cluster.uid())

    def judge_hello(self, hello: Hello, *, outbound: bool, epoch: int) -> Refusal | None:
        """See Side."""
        refusal = self._cluster.judge(hello)
        refusal = refusal or self._driver.judge_hello(hello, outbound=outbound, epoch=epoch)
        if refusal is None:
            self._cluster.accepted(hello)
        return refusal

    # Network

    def send(self, link: LinkId, message: Message) -> bool:
        """See Network."""
        established = self._links.get(link)
        try:
            return established is None or established.send(message)
        except ValueError:
            # The core splits large messages, so this is a bug. It must not stop other links.
            log.exception("could not send a frame")
            return True

    def close(self, link: LinkId, refusal: Refusal | None) -> None:
        """See Network."""
        established = self._links.pop(link, None)
        if established is not None:
            established.close(refusal)
            self._forget(link, refusal)

    def dial(self, address: str, epoch: int) -> None:
        """See Network."""
        task = asyncio.get_running_loop().create_task(
            self._dial(address, epoch), name=f"dial {address}"
        )
        self._dials.add(task)
        task.add_done_callback(self._dial_done)

    def receiving(self) -> list[LinkId]:
        """See Network."""
        return [link for link, each in self._links.items() if each.has_received_part()]

    def sending(self) -> list[LinkId]:
        """See Network."""
        return [link for link, each in self._links.items() if each.has_sent_part()]

    def renew(self, *, has_moved: bool) -> None:
        """Replaces the links from addresses that this host has lost. No packet arrives on them.

        `has_moved`: this host has other addresses than before, so other dials may succeed now.
        """
        stranded = [link for link, each in self._links.items() if not has_address(each.local)]
        if stranded or has_moved:
            self._driver.call(lambda mesh, now: mesh.moved(stranded, now))

    def leave_other_clusters(self) -> None:
        """Ends links that came up before this node knew its cluster, and lead to another one."""
        for link, hello in list(self._hellos.items()):
            if refusal := self._cluster.judge(hello):
                self.close(link, refusal)
                self._driver.link_ended(link, refusal)

    # Inbound

    async def serve(self, plain: PlainStream, address: str) -> None:
        """Runs the handshake of an accepted connection, and adds the link or the TCP path."""
        log.debug("->[%s] connection accepted", address)
        try:
            greeted = await greet(plain, self, outbound=False)
            if greeted.datagram_port:
                await self._tcp_paths.accept(plain, self, _host(address).strip("[]"), greeted)
                return
            agreed = await agree(plain, self, greeted, outbound=False)
        except LinkError as error:
            plain.abort()
            self._note_refused(address, error)
            if error.told_by_peer:
                refusal = error.refusal
                self._driver.call(lambda mesh, now: mesh.refused(refusal, now))
            return
        except BaseException:
            plain.abort()
            raise
        self._add(agreed, outbound=False, address=address, endpoint=address)

    async def find_tcp_path(self, peer: PeerName, port: int, may_dial: bool, udp: Udp) -> TcpPath:
        """The TCP path to WireGuard at this port of a peer. Raises DomainError."""
        addresses = self._driver.ask(lambda mesh: mesh.queries.addresses(peer))
        targets = [parse_target(address, self._default_port) for address in addresses]
        if targets and (view := self._views.peers.items.get(peer)):
            hosts = path_hosts(view, [target.host for target in targets])
            targets = [Target(host, targets[0].port) for host in hosts]
        return await self._tcp_paths.find(self if may_dial else None, peer, targets, port, udp)

    async def shut_down(self) -> None:
        """Tells all peers that this one stops, and cancels running dials."""
        for task in self._dials:
            task.cancel()
        links, self._links = list(self._links.values()), {}
        for link in links:
            link.close(Refusal(RefusalCode.SHUTDOWN, "shutting down"))
        await asyncio.gather(*(link.closed() for link in links), return_exceptions=True)

    # LinkEvents

    def link_received(self, link: LinkId, message: Message) -> None:
        """See LinkEvents."""
        if isinstance(message, Refusal):
            # The last frame of the other side. The core then closes the link without an answer.
            self._forget(link, message)
        self._driver.link_received(link, message)

    def link_drained(self, link: LinkId) -> None:
        """See LinkEvents."""
        self._driver.link_drained(link)

    def link_ended(self, link: LinkId, refusal: Refusal) -> None:
        """See LinkEvents."""
        self._links.pop(link, None)
        self._forget(link, refusal)
        self._driver.link_ended(link, refusal)

    async def _dial(self, address: str, epoch: int) -> None:
        try:
            target = parse_target(address, self._default_port)
            dialled = await dial(target, self, epoch, self._views.nat.fallbacks(target.host))
        except LinkError as error:
            refusal = error.refusal
        except ValueError as error:
            # Another peer may name any text as an address in its refusal.
            refusal = Refusal(RefusalCode.UNSPECIFIED, str(error))
        else:
            self._add(dialled.agreed, outbound=True, address=address, endpoint=dialled.endpoint)
            return
        self._driver.call(lambda mesh, now: mesh.dial_failed(address, refusal, now))

    def _dial_done(self, task: asyncio.Task[None]) -> None:
        self._dials.discard(task)
        if not task.cancelled() and (error := task.exception()):
            log.error("%s failed unexpectedly", task.get_name(), exc_info=error)

    def _add(self, agreed: Agreed, *, outbound: bool, address: str, endpoint: str) -> None:
        """`address`: as the core knows it. `endpoint`: the far end of the connection."""
        link = LinkId(next(self._ids))
        hello = agreed.hello
        is_external = endpoint != address and parse_target(address, 1).is_address
        log.info(
            "->[%s|%s(%s)]: connection ready; using protocol version %d",
            endpoint if is_external else address,
            hello.name,
            hello.nickname,
            agreed.protocol,
        )
        self._links[link] = EstablishedLink(link, agreed.stream, self)
        self._hellos[link] = hello
        if agreed.encrypted:
            self._encrypted.add(link)
        if is_external:
            self._external[link] = endpoint
        self._views.linked(hello.name, _host(endpoint).strip("[]"))
        self.failures.accepted([_host(endpoint), *map(_host, addresses_of(hello))])
        self.first_link.set()
        self._driver.call(
            lambda mesh, now: mesh.link_established(
                link, hello, outbound=outbound, address=address, epoch=agreed.epoch, now=now
            )
        )

    def _forget(self, link: LinkId, refusal: Refusal | None) -> None:
        hello = self._hellos.pop(link, None)
        self._encrypted.discard(link)
        self._external.pop(link, None)
        if hello is not None and refusal is not None:
            self.failures.lost(hello.name, refusal)

    def _note_refused(self, address: str, error: LinkError) -> None:
        # Without the source port, which changes each time, repeated lines appear once a minute.
        host = _host(address)
        is_remarkable = self.failures.refused(host, address, error.refusal, str(error))
        log.log(
            logging.INFO if is_remarkable else logging.DEBUG,
            "<-[%s] connection shutting down due to error: %s",
            host,
            error,
        )


def _host(endpoint: str) -> str:
    """The host of "10.0.0.2:6783". An IPv6 address keeps its brackets."""
    return endpoint.rpartition(":")[0]
