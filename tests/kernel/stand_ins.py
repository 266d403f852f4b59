"""The fakes of gossip and ipam tell a router process the facts of a test."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from weave_gossip.testing import mesh
from weave_gossip.testing.service import FakeGossip
from weave_ipam.testing.service import FakeIpam, Held
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import RingView
from weave_router.core.planner.inputs import Peer
from weave_router.node.inputs import OVERLAY_KEY
from weave_runtime.rpc.messages import write_address


@dataclass
class Facts:
    """The data that the fakes return. Call `changed()` after a change."""

    name: PeerName
    peers: Sequence[Peer]
    rings: Sequence[RingView]
    overlay: Sequence[Prefix]
    # Documents of other nodes, by topic and writer.
    documents: dict[tuple[str, str], bytes] = field(default_factory=dict)
    # Whether the mesh sees the other peers. The first start of a router waits for their answer.
    sees_peers: bool = False
    # With a secret, the router sends nothing to a peer before it has its document.
    has_secret: bool = False

    def __post_init__(self) -> None:
        self.gossip, self.ipam = mesh.Mesh().add(self.name), FakeIpam()

    def changed(self) -> None:
        """Sends the new data to all watchers."""
        self.ipam.held[OVERLAY_KEY] = Held(tuple(map(str, self.overlay)), 1)
        self.ipam.rings.update({ring.family: ring for ring in self.rings})
        self.gossip.secrets = {"secret": bytes(32)} if self.has_secret else {}
        self.gossip.peers.replace({peer.name: self._seen(peer) for peer in self.peers})
        for (topic, writer), payload in self.documents.items():
            document = mesh.Document(topic, PeerName.parse(writer), "", 1, 1, payload)
            self.gossip.documents(topic).put((document.writer, ""), document)

    def _seen(self, peer: Peer) -> mesh.Peer:
        reachable = peer.name == self.name or self.sees_peers
        underlay = tuple(map(write_address, peer.underlay))
        return mesh.Peer(peer.name, "", reachable, 1, "", underlay=underlay)


@contextlib.asynccontextmanager
async def serving(facts: Facts, run_dir: Path) -> AsyncIterator[None]:
    """Serves both fakes at the addresses that a router with this run directory uses."""
    facts.changed()
    gossip = FakeGossip(run_dir / "gossip" / "api.sock", facts.gossip, mesh.Coordinated())
    async with gossip, facts.ipam.server(run_dir / "ipam" / "api.sock"):
        yield
