"""Tests two kinds of ports of this node with a traced packet, which reaches no program.

A firewall may open the API server's port only to the nodes' network. Pods of other nodes are
masqueraded and pass, but those of this node do not. And a host port may still lead to a former pod
by a rule of iptables-legacy, which the router cannot remove.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

from weave.router.v1 import router_pb2 as pb
from weave_model.errors import NotReady
from weave_model.host_ports import ANY, Forward
from weave_model.prefix import Family, Prefix
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkSocket
from weave_router.kernel.firewall import objects
from weave_router.kernel.netlink import listeners
from weave_router.node.node import Node
from weave_router.node.problems import Problem
from weave_runtime.rpc.messages import write_address
from weave_runtime.tasks.cancelling import in_thread
from weave_runtime.tasks.waits import is_set_within

# Those of most distributions, and of MicroK8s.
_API_PORTS = 6443, 16443
_PAUSE_S = 2.0
# No event reports a new listener, or a rule in a chain for input.
_PERIOD_S, _WITH_PROBLEM_S = 30.0, 5.0
# In one turn. A container may publish a range of ports.
_MAX_HOST_PORTS = 8
# NF_INET_LOCAL_IN
_INPUT = 1


class PortCheck:
    """Belongs to one event loop."""

    def __init__(
        self,
        node: Node,
        translate: Callable[[pb.TranslateRequest], Awaitable[pb.TranslateResponse]],
    ) -> None:
        self._node = node
        self._translate = translate
        self._wake = asyncio.Event()
        self._passed: set[Forward] = set()
        # The chain that refused each port, with the generation of nftables after that test.
        self._refusals: dict[tuple[Prefix, int], tuple[int, str]] = {}

    def request(self) -> None:
        """Requests a check soon. Idempotent; never blocks."""
        self._wake.set()

    async def run(self) -> None:
        """Checks on request and at intervals forever."""
        found: list[Problem] = []
        while True:
            await asyncio.sleep(_PAUSE_S)
            self._wake.clear()
            # The router may be busy, or the kernel may list no sockets. That is no fault of a port.
            with contextlib.suppress(NotReady, OSError):
                if not self._node.no_attach():
                    found = await self._of_all_ports() or [
                        *await self._of_host_ports(),
                        *await self._of_api_server(),
                    ]
                    self._node.problems.tell("blocked ports", found)
            await is_set_within(self._wake, _WITH_PROBLEM_S if found else _PERIOD_S)

    async def _of_all_ports(self) -> list[Problem]:
        """One firewall may flush the rules of another, and leave its policy DROP."""
        # Hosts close a family that they do not use in this way.
        family = "ip" if self._node.own.underlay[0].family is Family.IPV4 else "ip6"
        text = "drops all packets for this node, because it has no rules: reload its firewall"
        return [
            Problem("port-blocked", f"chain {each} {text}")
            for each in await in_thread(_chains)
            if each.family in (family, "inet") and each.hook == _INPUT
            if each.drops and not each.uses
        ]

    async def _of_api_server(self) -> list[Problem]:
        node = self._node
        # An API server announces an address of the node's first family.
        address = node.own.underlay[0]
        ranges = [str(each) for each in node.universes if each.family is address.family]
        if node.settings.published_only or not ranges:
            return []
        for port in await in_thread(lambda: _api_ports(address)):
            chain = await self._refusal(address, port)
            if chain and not chain.startswith("inet weave"):
                text = (
                    f"chain {chain} keeps the pods of this node from TCP {port} of the node, the "
                    f"usual port of the API server: allow it from {ranges[0]}"
                )
                return [Problem("port-blocked", text)]
        return []

    async def _refusal(self, address: Prefix, port: int) -> str:
        """A trace writes rules, so it is repeated only after other rules have changed."""
        generation, chain = self._refusals.get((address, port), (None, ""))
        if generation != await in_thread(_generation):
            chain = (await self._test("tcp", address, port)).refused_by
            self._refusals[address, port] = await in_thread(_generation), chain
        return chain

    async def _of_host_ports(self) -> list[Problem]:
        """Each is tested until it has passed once."""
        node, found = self._node, []
        wanted = {each for record in node.attachments for each in record.attachment.forwards}
        self._passed &= wanted
        for each in sorted(wanted - self._passed)[:_MAX_HOST_PORTS]:
            if former := await self._former_pod(each):
                text = (
                    f"host port {each.host_port} leads to {former}, which no pod has: remove the "
                    "rule with that address from the table nat, probably of iptables-legacy"
                )
                found.append(Problem("port-blocked", text))
            else:
                self._passed.add(each)
        return found

    async def _former_pod(self, port: Forward) -> str:
        node = self._node
        for own in node.own.underlay if port.protocol != "sctp" else ():
            ring = (node.mesh.rings or {}).get(own.family)
            if ring and port.host_address in (ANY[own.family], write_address(own)):
                text = (await self._test(port.protocol, own, port.host_port)).address
                reached = Prefix.parse(text)
                is_local = reached != own and ring.owner_of(reached) == node.own.name
                return text if is_local and not node.attachments.link_of(reached) else ""
        return ""

    async def _test(self, protocol: str, address: Prefix, port: int) -> pb.TranslateResponse:
        request = pb.TranslateRequest(
            address=write_address(address), protocol=protocol.upper(), port=port
        )
        return await self._translate(request)


def _chains() -> list[objects.Chain]:
    with NetlinkSocket(NETLINK_NETFILTER) as kernel:
        return objects.chains(kernel)


def _generation() -> int:
    with NetlinkSocket(NETLINK_NETFILTER) as kernel:
        return objects.generation(kernel)


def _api_ports(address: Prefix) -> list[int]:
    found = (each for each in listeners.of_this_namespace() if each.protocol == "TCP")
    ports = {each.port for each in found if each.address == address or not each.address.address}
    return sorted(ports.intersection(_API_PORTS))
