"""Names, addresses and mesh documents of the simulated nodes."""

from __future__ import annotations

import hashlib
import json
from dataclasses import dataclass
from functools import cached_property
from ipaddress import IPv4Address, IPv4Network

from weave_gossip.codec.facts import FactsCodec
from weave_gossip.core.facts import TCP_PATH_TLS, PeerFacts
from weave_gossip.state.signing import Ed25519Signer
from weave_ipam.codec.documents import encode_document
from weave_ipam.core.values.documents import SpaceAdvice
from weave_lab.spec import DEFAULT_RANGE
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import FIRST, Block, Genesis, Grant, Received, RingDocument
from weave_model.version import VERSION
from weave_router.core import naming
from weave_router.core.planner.inputs import Endpoint
from weave_router.node import codec
from weave_runtime.rpc.messages import read_prefix
from weave_runtime.rpc.replication import NPC_AWAY

UNDERLAY = IPv4Network("172.20.0.0/16")
UNIVERSE = read_prefix(DEFAULT_RANGE, "range")
MESH_PORT = 6783
_BLOCK_LENGTH, _BLOCK_SIZE = 25, 128
MAX_MEMBERS = UNIVERSE.size // _BLOCK_SIZE
_MTU = 1390


@dataclass(frozen=True)
class Member:
    """A simulated node. Number 0 stands for the block of the real one."""

    number: int

    @cached_property
    def _seed(self) -> bytes:
        return hashlib.sha256(self.node.encode()).digest()

    @cached_property
    def name(self) -> PeerName:
        return PeerName.from_random(self._seed[:6])

    @cached_property
    def signer(self) -> Ed25519Signer:
        return Ed25519Signer(self._seed, is_new=False)

    @property
    def node(self) -> str:
        return f"worker-{self.number}"

    @property
    def address(self) -> IPv4Address:
        return UNDERLAY[self.number]

    @property
    def block(self) -> Prefix:
        return Prefix(Family.IPV4, UNIVERSE.address + self.number * _BLOCK_SIZE, _BLOCK_LENGTH)

    def pod_address(self, index: int) -> str:
        return str(IPv4Address(self.block.address + 2 + index))

    def facts(self, uid: str) -> PeerFacts:
        return PeerFacts(
            self.node,
            self._seed[:16],
            MESH_PORT,
            uid,
            features=(TCP_PATH_TLS, NPC_AWAY),
            universes=(DEFAULT_RANGE,),
            underlay_addresses=(self.address.packed,),
            software_version=VERSION,
        )

    def documents(self, uid: str) -> dict[tuple[str, str], bytes]:
        """What an agent publishes besides links and ring, by topic and key."""
        overlay = Prefix.host(Family.IPV4, self.block.address + 1)
        endpoint = Endpoint((overlay,), _MTU, sends_clear=True)
        message = codec.write_endpoint(endpoint, naming.tunnel_mac(self.name))
        return {
            ("peers", ""): FactsCodec().encode_facts(self.facts(uid)),
            ("endpoints", ""): message.SerializeToString(),
            ("paths", ""): b"",
            ("ipam-space", "4"): encode_document(SpaceAdvice(_BLOCK_SIZE // 2)),
            ("problems-1", ""): json.dumps({"build": VERSION, "problems": []}).encode(),
        }

    def ring(self, more: list[Prefix], grants: tuple[Grant, ...] = ()) -> bytes:
        """Its ring document, with further blocks. Others have theirs from the donor."""
        blocks = tuple(Block(each, 1) for each in sorted([self.block, *more]))
        received = () if self == DONOR else (Received(DONOR.name, FIRST, self.number),)
        return encode_document(
            RingDocument(UNIVERSE, GENESIS, blocks, grants, FIRST, len(grants), received)
        )


# It owns the rest of the range.
DONOR = Member(1)
GENESIS = Genesis(tuple(sorted(Member(number).name for number in (1, 2, 3))))
