"""Carries out the choices of `podSource=auto`.

A source is given up only when the next one has delivered, and both happen in one turn of the event
loop. So no transaction sees a pod missing.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Callable
from typing import TYPE_CHECKING

from weave_model.peer import PeerName
from weave_npc.core.cluster.source_choice import SMALL, Choice, SourceChoice, Survey, survey
from weave_npc.core.cluster.world import World
from weave_npc.pods.cluster import Cluster
from weave_npc.pods.reach import Reach
from weave_npc.pods.remote_pods import RemotePods
from weave_runtime.waits import is_set_within

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub

# Each look goes through all nodes, and changes come in bursts.
PAUSE_S = 0.5
# Longer than a group of new nodes needs to start its agents. It also spreads the lists of all pods.
LEAVE_MESH_S = 120.0, 300.0

log = logging.getLogger(__name__)


class AutoSource:
    """Belongs to one event loop. `on_change` is called when pods have changed."""

    def __init__(
        self,
        own_node: str,
        world: World,
        cluster: Cluster,
        mesh: RemotePods,
        gossip: GossipAsyncStub,
        on_change: Callable[[], None],
        rng: random.Random,
    ) -> None:
        self._own_node = own_node
        self._world = world
        self._cluster = cluster
        self._watches = cluster.node_watches
        self._mesh = mesh
        self._on_change = on_change
        self._choices = SourceChoice(rng.uniform(*LEAVE_MESH_S))
        self._choice: Choice | None = None
        self._told: tuple[bool, frozenset[str]] | None = None
        # The peers that each node has named since it last had a complete document.
        self._publishers: dict[str, tuple[PeerName, ...]] = {}
        self._replaced: frozenset[str] = frozenset()
        self._wanted = asyncio.Event()
        self._reach = Reach(gossip, self._wanted.set)
        self.is_settled = asyncio.Event()
        mesh.believe(frozenset())

    @property
    def reason(self) -> str:
        """Why this source is in use."""
        if self._choice is None:
            return "not chosen yet"
        if self._choice.is_mesh is self._cluster.has_all_pods:
            return f"changing to {_name(self._choice)}: {self._choice.reason}"
        return self._choice.reason

    def request(self) -> None:
        """Nodes, documents or watches may have changed. Never blocks."""
        self._wanted.set()
        if self._watches.listed != self._replaced:
            self.believe()

    def believe(self) -> None:
        """Tells the mesh's side whose pods count: those of the peers that unwatched Nodes name."""
        self._replaced = self._watches.listed
        before, self._publishers = self._publishers, {}
        for name, node in self._world.nodes.items() if not self._cluster.has_all_pods else ():
            if name == self._own_node or name in self._replaced:
                continue
            peers, peer = before.get(name, ()), node.publisher
            if peer is not None and peers != (peer,):
                # A node that has lost its state is a new peer before it has its addresses again.
                is_first = not peers or self._mesh.is_complete(peer)
                peers = (peer,) if is_first else (peers[0], peer)
            self._publishers[name] = peers
        if self._mesh.believe(frozenset(p for each in self._publishers.values() for p in each)):
            self._on_change()

    async def run(self) -> None:
        """Follows until it is cancelled. Call it once all nodes are known."""
        async with asyncio.TaskGroup() as tasks:
            reaching = None
            while True:
                self._wanted.clear()
                if reaching is None and len(self._world.nodes) >= SMALL:
                    reaching = tasks.create_task(self._reach.follow())
                self._choice = self._choices.choose(
                    len(self._world.nodes),
                    self._survey,
                    asyncio.get_running_loop().time(),
                    has_mesh=self._reach.has_gossip and not self._mesh.missing(),
                )
                if self._choice is not None:
                    await self._carry_out(self._choice, tasks)
                await asyncio.sleep(PAUSE_S)
                await is_set_within(self._wanted, PAUSE_S if self._choices.has_timers else None)

    def _survey(self) -> Survey:
        others = (node for node in self._world.nodes.values() if node.name != self._own_node)
        return survey(
            others, self._world.pods.values(), self._mesh.is_complete, self._reach.reaches
        )

    async def _carry_out(self, choice: Choice, tasks: asyncio.TaskGroup) -> None:
        cluster = self._cluster
        self._watches.start(choice.watched, tasks)
        if choice.is_mesh or cluster.has_all_pods:
            await self._watches.keep_only(choice.watched, self.believe)
        has_watched = self._watches.listed >= choice.watched
        if has_watched:
            cluster.want_pods(of_all=not choice.is_mesh)
        self.believe()
        if has_watched and choice.is_mesh is not cluster.has_all_pods:
            self.is_settled.set()
            if self._told != (choice.is_mesh, choice.watched):
                self._told = choice.is_mesh, choice.watched
                log.info("pod source is %s: %s", _name(choice), choice.reason)


def _name(choice: Choice) -> str:
    return "mesh" if choice.is_mesh else "api"
