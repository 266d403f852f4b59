"""Gives the WireGuard devices their peers."""

from __future__ import annotations

import asyncio
import time
from concurrent.futures import Executor
from dataclasses import replace

from weave_model.peer import PeerName
from weave_router.core import naming
from weave_router.core.planner import tunnels, wireguard
from weave_router.core.planner.routes import blocks_by_owner
from weave_router.core.planner.wireguard import Tunnel
from weave_router.kernel.api import Kernel
from weave_router.node.encryption import Device
from weave_router.node.node import Node
from weave_router.node.tcp_facts import Need


class DeviceKeeper:
    """Belongs to one event loop. The calls to the kernel run in `executor`."""

    def __init__(self, node: Node, kernel: Kernel, executor: Executor) -> None:
        self._node = node
        self._facts = node.encryption
        self._kernel = kernel
        self._executor = executor

    async def arrange(self, round_: int) -> Device:
        """Gives the device of this round of keys its peers, and reads it. Raises OSError."""
        wanted = self._tunnels(round_)
        found = await asyncio.get_running_loop().run_in_executor(
            self._executor,
            self._kernel.arrange_wireguard,
            naming.wireguard(round_),
            None if wanted is None else list(wanted.values()),
            time.time(),
        )
        self._facts.learn_kind(is_process=found.is_process)
        tunnels = (wanted or {}).items()
        connected, by_tcp, unreached, without_headers = (
            frozenset(peer for peer, tunnel in tunnels if tunnel.key in keys)
            for keys in (found.answered, found.by_tcp, found.unreached, found.without_headers)
        )
        sources = {peer: found.sources[t.key] for peer, t in tunnels if t.key in found.sources}
        places = {peer: found.places[t.key] for peer, t in tunnels if t.key in found.places}
        return Device(found.key, connected, by_tcp, unreached, sources, places, without_headers)

    def knows_peers(self) -> bool:
        """False: the peers of the devices stay as found."""
        mesh = self._node.mesh
        return None not in (self._node.own.name, mesh.peers, mesh.rings) and mesh.knows_endpoints

    def _tunnels(self, round_: int) -> dict[PeerName, Tunnel] | None:
        node = self._node
        if node.own.name is None or not self.knows_peers():
            return None
        others = node.others
        blocks = blocks_by_owner(node.mesh.rings or {})
        owners = tunnels.owners(others, node.mesh.owners)
        # A peer could claim the overlay address of another one, and would get all its packets.
        owners = {
            address: peer
            for address, peer in owners.items()
            if not any(universe.contains(address) for universe in node.universes)
        }
        made = wireguard.tunnels(node.own.name, others, owners, node.mesh.endpoints, blocks, round_)
        silent, tcp = self.silent(), self._facts.tcp.paths
        return {
            peer: replace(
                each,
                is_silent=peer in silent,
                tcp=tcp.get(Need(peer, round_)),
                blocked=node.paths.ports.blocked(peer),
                secret=self._facts.secret_with(node.mesh.endpoints[peer].offer),
            )
            for peer, each in made.items()
        }

    def silent(self) -> set[PeerName]:
        """The peers that have a session but answer no probe."""
        down = (peer for peer, verdict in self._node.paths.verdicts.items() if verdict.is_silent)
        return {peer for peer in down if self._facts.is_encrypted(peer)}
