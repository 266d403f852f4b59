"""Published ports in the kernel: DNAT rules, and sockets that keep other programs away."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import socket
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

from weave.host.v1.state_pb2 import Port
from weave_host import programs
from weave_host.core.addresses import bare, family
from weave_host.core.ports import NAME, TABLE, commands
from weave_host.network import Item, engine_of
from weave_model.attachment import DOCKER
from weave_model.errors import Conflict, Invalid
from weave_model.host_ports import ANY, Forward
from weave_netlink.nftables import Kind, Messages
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkSocket
from weave_nftables.keeper import Keeper
from weave_nftables.monitor import LOST, Monitor
from weave_nftables.snapshot import snapshot

_FAMILIES = {4: socket.AF_INET, 6: socket.AF_INET6}
_KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}


class Ports:
    """The rules outlast this process. For one caller at a time."""

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self._held: dict[Forward, socket.socket] = {}
        # None: unknown.
        self._applied: set[Forward] | None = None if shutil.which("nft") else set()
        # The table as it was written. None: another program may have changed it before it was read.
        self._written: list[bytes] | None = []
        self._writing = asyncio.Lock()
        # The port of `nft` is unknown. So an own write causes a comparison, which finds nothing.
        self.keeper = Keeper(monitor, [TABLE], self._restore, purpose="restore the published ports")

    def reserve(self, item: Item, ports: Iterable[Port]) -> None:
        """Checks new ports, and holds them until the next `arrange`. Raises DomainError."""
        for port in ports:
            if port.protocol not in _KINDS:
                raise Invalid(f"cannot publish port {port.port}: use TCP or UDP")
            forwards = list(_forwards(item, [port]))
            if not forwards or port.host_address == "::1":
                raise Invalid(f"cannot publish a port at {port.host_address}: use another address")
            for forward in forwards:
                self._hold(item, forward)

    async def arrange(self, published: Iterable[tuple[Item, Iterable[Port]]]) -> None:
        """Makes these the only published ports. Raises DomainError or OSError."""
        wanted = {each: item for item, ports in published for each in _forwards(item, ports)}
        for forward in self._held.keys() - wanted.keys():
            self._held.pop(forward).close()
        for forward, item in wanted.items():
            # Another program may have bound the port while this service was down.
            with contextlib.suppress(Conflict):
                self._hold(item, forward)
        for link in {each.link for each in wanted}:
            _allow_loopback(link)
        async with self._writing:
            if set(wanted) != self._applied:
                await self._write(set(wanted), wanted.keys() - (self._applied or ()))

    async def _restore(self, _changed_at: float | None) -> list[str]:
        async with self._writing:
            if self._applied is None or await asyncio.to_thread(_read_table) == self._written:
                return []
            await self._write(self._applied, self._applied)
        return ["the rules of the published ports"]

    async def _write(self, wanted: set[Forward], were_closed: Collection[Forward]) -> None:
        writers: set[int] = set()
        with self._monitor.watch([TABLE], writers.add):
            await programs.run("nft", "-f", "-", stdin=commands(wanted))
            self._applied, self._written = wanted, None
            found = await asyncio.to_thread(_read_table)
        if len(writers) == 1 and LOST not in writers:
            self._written = found
        if udp := [each for each in were_closed if each.protocol == "udp"]:
            await asyncio.to_thread(_forget_flows, udp)

    def _hold(self, item: Item, forward: Forward) -> None:
        # podman binds the ports itself.
        if forward in self._held or engine_of(item.attachment.key) != DOCKER:
            return
        held = socket.socket(_FAMILIES[family(forward.address)], _KINDS[forward.protocol])
        if held.family == socket.AF_INET6:
            held.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, True)
        # Closed connections must not prevent this bind, but it must prevent later ones.
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, forward.protocol == "tcp")
        try:
            held.bind((forward.host_address, forward.host_port))
            if forward.protocol == "tcp":
                # Linux lets others share the port until a socket has listened there.
                held.listen()
                held.shutdown(socket.SHUT_RD)
        except OSError as error:
            held.close()
            where = f"{forward.host_port}/{forward.protocol} at {forward.host_address}"
            raise Conflict(f"cannot publish port {where}: {error.strerror}") from error
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, False)
        self._held[forward] = held


def _forwards(item: Item, ports: Iterable[Port]) -> Iterator[Forward]:
    for port in ports:
        for address in map(bare, item.attachment.addresses):
            host, link = bare(port.host_address or ANY[family(address)]), item.host_interface
            if family(host) == family(address):
                yield Forward(port.protocol, host, port.host_port, address, port.port, link)


def _read_table() -> list[bytes]:
    with NetlinkSocket(NETLINK_NETFILTER) as kernel:
        return snapshot(kernel, Messages(NAME), Kind.GET_CHAIN, Kind.GET_RULE)


def _allow_loopback(link: str) -> None:
    """For clients at 127.0.0.1. The router's rules keep containers from the host's loopback."""
    with contextlib.suppress(FileNotFoundError):
        Path(f"/proc/sys/net/ipv4/conf/{link}/route_localnet").write_text("1")


def _forget_flows(forwards: Collection[Forward]) -> None:
    """Rules see only new flows. A UDP client that never pauses would never reach the container."""
    from pyroute2 import Conntrack, IPRoute, NetlinkError
    from pyroute2.netlink.nfnetlink.nfctsocket import NFCTAttrTuple

    with IPRoute() as routes:
        own = {each.get("IFA_LOCAL") or each.get("IFA_ADDRESS") for each in routes.get_addr()}
    for version in {family(each.address) for each in forwards}:
        targets = {
            (local, f.host_port): f.address
            for f in forwards
            for local in own
            if family(f.address) == version and f.host_address in (local, "", "0.0.0.0", "::")
        }
        udp = NFCTAttrTuple(family=_FAMILIES[version], proto=socket.IPPROTO_UDP)
        with Conntrack(nfgen_family=_FAMILIES[version]) as table:
            stale = [
                flow.tuple_orig
                for flow in table.dump_entries(tuple_orig=udp)
                if targets.get((flow.tuple_orig.daddr, flow.tuple_orig.dport))
                not in (None, flow.tuple_reply.saddr)
            ]
            for each in stale:
                with contextlib.suppress(NetlinkError):
                    table.entry("del", tuple_orig=each)
