"""The sandboxes of the router's own two pods, and the packets that they send.

The namespaces have no names. So no tool lists them, and they end with the process.
"""

from __future__ import annotations

import contextlib
import secrets
import select
import socket
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial
from pathlib import Path

from weave_model.prefix import Family, Prefix, format_address
from weave_netlink.socket import NetlinkError, NetlinkSocket
from weave_router.core.paths.prober import SMALL_BYTES, Target
from weave_router.core.rules.packet_trace import Endpoint, Journey, Place, Step
from weave_router.kernel import sysctl
from weave_router.kernel.firewall import packet_trace
from weave_router.kernel.firewall.nftables import Nftables
from weave_router.kernel.firewall.packet_trace import Trace
from weave_router.kernel.netlink import routes
from weave_router.kernel.pod_link import PodLink
from weave_router.kernel.pods import namespace
from weave_router.kernel.pods.namespace import OpenedNamespace
from weave_router.kernel.pods.pod_links import PodLinks
from weave_router.kernel.probes.echo import EchoSocket
from weave_router.kernel.probes.pod_echo import PodEcho

_DOMAINS = {Family.IPV4: socket.AF_INET, Family.IPV6: socket.AF_INET6}
_HEADERS = {Family.IPV4: "ip", Family.IPV6: "ip6"}
_REPLIES = {Family.IPV4: "icmp type echo-reply", Family.IPV6: "icmpv6 type echo-reply"}
# RFC 863. A host without this service answers with an ICMP error.
_DISCARD_PORT = 9
_TOKEN_BYTES = 16


class ProbePods:
    """Sends packets from the first pod to the second, or to any other address.

    All calls block. They may come from any thread, one at a time.
    """

    def __init__(self, links: PodLinks, nft: Nftables, proc_sys: Path = sysctl.PROC_SYS) -> None:
        # Probes from the first pod to peers.
        self.echo = PodEcho()
        self._links = links
        self._nft = nft
        self._proc_sys = proc_sys
        self._pods: tuple[PodLink, ...] = ()
        self._sandboxes: list[OpenedNamespace] = []
        # The sockets where the second pod receives.
        self._ears: list[socket.socket] = []

    def attach(self, pods: Sequence[PodLink]) -> None:
        """Replaces both pods. If it raises DomainError or OSError, there is none."""
        self.detach()
        self._pods = tuple(pods)
        try:
            for pod in pods:
                self._sandboxes.append(namespace.create())
                path = f"/proc/self/fd/{self._sandboxes[-1].fd}"
                self._links.attach(pod, path)
            self.echo.enter(self._sandboxes[0])
            for address in pods[1].sandbox.addresses:
                self._ears.append(
                    namespace.run_inside(self._sandboxes[1], partial(_bound, address))
                )
        except BaseException:
            self.detach()
            raise

    def detach(self) -> None:
        """Ends both pods and their links. Idempotent."""
        self.echo.leave()
        for ear in self._ears:
            ear.close()
        for sandbox in self._sandboxes:
            sandbox.close()
        self._ears, self._sandboxes = [], []

    def exchange(self, sources: Iterable[Prefix], timeout_s: float) -> set[Family]:
        """Sends a datagram from each address of the first pod to the second, and one back. Returns
        the families in which both arrived.

        Each datagram is a new connection, because firewalls accept packets of known ones.
        """
        mouths = namespace.run_inside(self._sandboxes[0], lambda: [_bound(a) for a in sources])
        with contextlib.ExitStack() as stack:
            for mouth in mouths:
                stack.callback(mouth.close)
            pairs = [(m, e) for m in mouths for e in self._ears if m.family is e.family]
            deadline = time.monotonic() + timeout_s
            for mouth, ear in pairs:
                _send(mouth, ear.getsockname())
            heard = [(m, e) for m, e in pairs if _hears(e, m, deadline)]
            for mouth, ear in heard:
                _send(ear, mouth.getsockname())
            return {_family(m) for m, e in heard if _hears(m, e, deadline)}

    def outdone(self) -> set[Family]:
        """Families in which the host itself took the address of one of the two pods.

        This happens if a device has a network at either end of the range. The first and last
        address of a network often belong to no host. No other pod has such an address.
        """
        with NetlinkSocket() as socket:
            return {
                address.family
                for pod in self._pods
                for address in pod.sandbox.addresses
                if _is_hosts(socket, address)
            }

    def reach(self, targets: Collection[Prefix], timeout_s: float) -> set[Prefix]:
        """Sends an echo request from the first pod to each target. Returns the
        targets that answered."""
        return namespace.run_inside(
            self._sandboxes[0], lambda: _reach(targets, timeout_s, self._proc_sys)
        )

    def trace(self, work: Callable[[], object]) -> list[Journey]:
        """Traces the packets of the two pods while `work` runs. Raises NftablesError or OSError."""
        # By address, because a sandbox also sends packets of its own.
        starts = [
            (Place.PREROUTING, f'iifname "{pod.host.name}" {_HEADERS[a.family]} saddr {_text(a)}')
            for pod in self._pods
            for a in pod.sandbox.addresses
        ]
        return packet_trace.follow(self._nft, starts, work)

    def trace_to(self, targets: Collection[Prefix], timeout_s: float) -> list[Journey]:
        """Traces packets from the first pod to these targets, and their answers.

        Rules may refuse only pings, so the pod sends datagrams. Raises NftablesError or OSError.
        """
        link = self._pods[0].host.name
        there = [(Place.PREROUTING, f'iifname "{link}" meta l4proto {socket.IPPROTO_UDP}')]
        back = [
            (Place.PREROUTING, f"{_HEADERS[t.family]} saddr {_text(t)} {_REPLIES[t.family]}")
            for t in targets
        ]

        def send() -> None:
            for source in self._pods[0].sandbox.addresses:
                with _bound(source) as mouth:
                    for target in targets:
                        if target.family is source.family:
                            _send(mouth, (_text(target), _DISCARD_PORT))

        journeys = packet_trace.follow(
            self._nft, there, lambda: namespace.run_inside(self._sandboxes[0], send)
        )
        return journeys + packet_trace.follow(
            self._nft, back, lambda: self.reach(targets, timeout_s)
        )

    def begin(self, kind: socket.SocketKind, target: Endpoint) -> list[Step]:
        """Traces the first packet of a connection from the first pod. The packet does not arrive.

        Raises NftablesError or OSError.
        """
        address, port = target
        protocol = socket.IPPROTO_TCP if kind is socket.SOCK_STREAM else socket.IPPROTO_UDP
        ours = f'iifname "{self._pods[0].host.name}" meta l4proto {protocol}'
        there = f"{_HEADERS[address.family]} daddr {_text(address)} th dport {port}"
        sources = [a for a in self._pods[0].sandbox.addresses if a.family is address.family]

        def send() -> None:
            for source in sources:
                with _bound(source, kind) as mouth, contextlib.suppress(OSError):
                    mouth.connect((_text(address), port))
                    mouth.send(b"")

        trace = Trace(self._nft, [(Place.PREROUTING, f"{ours} {there}")], dropped=ours)
        try:
            namespace.run_inside(self._sandboxes[0], send)
        finally:
            steps = trace.steps()
        return steps

    def watch(self, matches: Iterable[str]) -> Trace:
        """Starts to trace packets of the node itself that match, in both directions. Raises
        NftablesError or OSError."""
        # Normal traffic must not fill the trace.
        picks = [f"{match} limit rate 20/second" for match in matches]
        places = (Place.PREROUTING, Place.OUTPUT)
        return Trace(self._nft, [(place, pick) for place in places for pick in picks])


def _is_hosts(socket: NetlinkSocket, address: Prefix) -> bool:
    try:
        return routes.stays_here(socket.get(routes.get(address)))
    except NetlinkError:
        return False


def _bound(address: Prefix, kind: int = socket.SOCK_DGRAM) -> socket.socket:
    made = socket.socket(_DOMAINS[address.family], kind | socket.SOCK_CLOEXEC)
    made.setblocking(False)
    made.bind((_text(address), 0))
    return made


def _text(address: Prefix) -> str:
    return format_address(address.family, address.address)


def _send(source: socket.socket, target: tuple[object, ...]) -> None:
    # A missing route inside, or a rule that refuses at once, counts as silence.
    with contextlib.suppress(OSError):
        source.sendto(secrets.token_bytes(_TOKEN_BYTES), target)


def _hears(ear: socket.socket, mouth: socket.socket, deadline: float) -> bool:
    """Whether a datagram of this sender arrives in time. Datagrams of others are ignored."""
    sender = mouth.getsockname()[1]
    while _is_readable(ear, deadline):
        with contextlib.suppress(OSError):
            if ear.recvfrom(_TOKEN_BYTES)[1][1] == sender:
                return True
    return False


def _is_readable(source: socket.socket | EchoSocket, deadline: float) -> bool:
    poll = select.poll()
    poll.register(source, select.POLLIN)
    return bool(poll.poll(max(0.0, deadline - time.monotonic()) * 1000))


def _family(of: socket.socket) -> Family:
    return next(family for family, domain in _DOMAINS.items() if domain == of.family)


def _reach(targets: Collection[Prefix], timeout_s: float, proc_sys: Path) -> set[Prefix]:
    """Runs inside a sandbox."""
    answered: set[Prefix] = set()
    deadline = time.monotonic() + timeout_s
    for family in {target.family for target in targets}:
        # A new socket has a new identifier, so each request is a new connection.
        echo = EchoSocket(family, proc_sys)
        try:
            tokens = {secrets.randbits(64): t for t in targets if t.family is family}
            for token, target in tokens.items():
                with contextlib.suppress(OSError):
                    echo.send(Target("", target, 0, 0), SMALL_BYTES, token)
            while tokens and _is_readable(echo, deadline):
                answered |= {tokens.pop(token) for token in echo.received() if token in tokens}
        finally:
            echo.close()
    return answered
