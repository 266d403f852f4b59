"""Keeps the ports of the node's servers, and its host ports, in the sets of `source_ports`."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from weave_model.prefix import Prefix
from weave_router.core.changes.diff import LoadRuleset
from weave_router.core.rules.source_ports import TAKEN
from weave_router.node.feature import Feature
from weave_router.node.signals import Applied
from weave_router.reconcile.threads import run_in
from weave_router.router import Router
from weave_runtime.tasks.pulse import until_pulse_s
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub
    from weave.ipam.v1.ipam_pb2_grpc import IpamAsyncStub

_CHECK_S = 5.0
_LOOPBACK = Prefix.parse("127.0.0.0/8"), Prefix.parse("::1")


class TakenPorts(Feature):
    """Belongs to one event loop."""

    def __init__(self, router: Router) -> None:
        self._node = router.node
        self._kernel = router.kernel
        self._executor = router.threads.reconcile
        self._has_new_rules = asyncio.Event()
        # Only those of the loaded rules, which exempt the owner. A pod that gets a random port
        # once keeps it for further connections.
        self._host_ports: set[tuple[str, int]] = set()
        router.node.signals.applied.connect(self._on_round)

    async def run(self, gossip: GossipAsyncStub, ipam: IpamAsyncStub) -> None:
        """Writes the sets at intervals and after new rules, forever."""
        writing = Retried("keep pods from the ports of this node")
        await self._has_new_rules.wait()
        while True:
            self._has_new_rules.clear()
            with writing.attempt():
                if not self._node.idle:
                    await self._write()
            await is_set_within(self._has_new_rules, until_pulse_s(_CHECK_S))

    async def _write(self) -> None:
        ports = {
            (each.protocol.lower(), each.port)
            for each in await run_in(self._executor, self._kernel.listeners)
            if not any(network.contains(each.address) for network in _LOOPBACK)
        } | self._host_ports
        keys = {
            name: {port.to_bytes(2) for of, port in ports if of == protocol}
            for protocol, name in TAKEN.items()
        }
        await run_in(self._executor, lambda: self._kernel.fill(keys))

    def _on_round(self, done: Applied) -> None:
        forwards = (each for port in done.inputs.ports if port.open for each in port.forwards)
        self._host_ports = {(each.protocol, each.host_port) for each in forwards}
        if any(isinstance(each, LoadRuleset) for each in done.operations):
            self._has_new_rules.set()
