"""What the services of this node say about interfaces, ring and paths."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from weave.ipam.v1 import ipam_pb2
from weave.router.v1 import router_pb2
from weave.types.v1 import types_pb2
from weave_cli.console.failure import Unusable
from weave_cli.diagnosis.verify.seen import Hop
from weave_cli.sources.answers import Answers, ask
from weave_client import ANSWER_TIMEOUT_S, Node, errors_of
from weave_model.attachment import NODE_CONTAINER_ID
from weave_model.prefix import Family, Prefix, coalesce, subtract

Item = router_pb2.ListAttachmentsResponse.Item
Allocation = ipam_pb2.Allocation
Path = router_pb2.GetStatusResponse.Path
_NO_WAY = (router_pb2.TRANSPORT_UNSPECIFIED, router_pb2.TRANSPORT_BLOCKED)
_OPEN = (router_pb2.ATTACHMENT_STATE_ACTIVE, router_pb2.ATTACHMENT_STATE_BROKEN)


@dataclass(frozen=True, slots=True)
class Pod:
    """An interface whose packets should pass."""

    item: Item
    addresses: tuple[Prefix, ...]

    def at(self, address: Prefix) -> str:
        """`shop/web (10.32.0.2)`."""
        name = name_of(self.item.attachment.workload)
        return f"{name} ({bare(address)})" if name else bare(address)

    def __str__(self) -> str:
        return self.at(self.addresses[0])


@dataclass(frozen=True, slots=True)
class Peer:
    """Another node: its blocks, and the underlay addresses of the next node on the way there."""

    name: str
    blocks: tuple[Prefix, ...]
    hop: str
    ends: frozenset[Prefix]
    # The device and the VTEP or gateway that the router has planned, for each family.
    ways: Mapping[Family, Hop]


@dataclass(frozen=True, slots=True)
class Beliefs:
    """The answers of the services."""

    answers: Answers
    items: Sequence[Item]
    allocations: Sequence[Allocation]

    @property
    def pods(self) -> list[Pod]:
        """All pods of this node whose ADD has finished."""
        return [
            Pod(item, tuple(map(Prefix.parse, item.attachment.addresses)))
            for item in self.items
            if item.attachment.key.container_id != NODE_CONTAINER_ID
            and item.attachment.addresses
            and item.state in _OPEN
        ]

    def blocks(self) -> dict[str, list[Prefix]]:
        """The blocks of each peer. Adjacent blocks are merged."""
        owned: dict[str, list[Prefix]] = {}
        for family in self.answers.ipam.families if self.answers.ipam else ():
            for block in family.ring.blocks:
                owned.setdefault(block.owner, []).append(Prefix.parse(block.prefix))
        return {owner: coalesce(blocks) for owner, blocks in owned.items()}

    def peers(self) -> Iterator[Peer]:
        """The other nodes that have blocks and a path."""
        gossip, router = self.answers.gossip, self.answers.router
        assert gossip is not None
        assert router is not None
        known = {peer.name: peer for peer in gossip.peers}
        blocks = self.blocks()
        paths = {path.peer: path for path in router.paths}
        for path in router.paths:
            hop = path.via or path.peer
            if path.transport in _NO_WAY or not {path.peer, hop} <= known.keys():
                continue
            yield Peer(
                known[path.peer].nickname or path.peer,
                tuple(self._routed(blocks.get(path.peer, ()))),
                known[hop].nickname or hop,
                frozenset(map(Prefix.parse, known[hop].underlay_addresses)),
                _ways(path, paths.get(hop, path)),
            )

    def _routed(self, blocks: Sequence[Prefix]) -> Iterator[Prefix]:
        """Each router keeps the first and last address of the range for its own tests, also in a
        peer's block. That matters only if the block is too small to have a middle."""
        families = self.answers.ipam.families if self.answers.ipam else ()
        ends = [
            Prefix.host(whole.family, end)
            for whole in (Prefix.parse(each.universe) for each in families)
            for end in (whole.address, whole.address + whole.size - 1)
        ]
        for block in blocks:
            yield from [block] if block.size > 2 else subtract([block], ends)


def _ways(path: Path, first: Path) -> dict[Family, Hop]:
    """`first`: the path to the next node, which may be a relay."""
    tunnel = Hop(first.tunnel_device, Prefix.parse(first.vtep) if first.vtep else None)
    if path.transport == router_pb2.TRANSPORT_DIRECT:
        direct = Hop(path.device, Prefix.parse(path.underlay_address))
        return {Family.IPV4: direct, Family.IPV6: tunnel}
    ipv4 = tunnel if path.device == tunnel.device else Hop(path.device)
    return {Family.IPV4: ipv4, Family.IPV6: tunnel}


def read(node: Node) -> Beliefs:
    """Asks all services. Raises Unusable if one of them does not answer."""
    answers = ask(node, "gossip", "ipam", "router", "cni")
    for problem in answers.problems.values():
        raise Unusable(problem)
    with errors_of("router"):
        request = router_pb2.ListAttachmentsRequest()
        items = node.router.ListAttachments(request, timeout=ANSWER_TIMEOUT_S).items
    with errors_of("ipam"):
        allocations = node.ipam.List(ipam_pb2.ListRequest(), timeout=ANSWER_TIMEOUT_S).allocations
    return Beliefs(answers, items, allocations)


def name_of(workload: types_pb2.Workload) -> str:
    """`shop/web`. Empty: unknown."""
    return "/".join(filter(None, (workload.namespace, workload.name)))


def bare(address: Prefix) -> str:
    """The address without its length."""
    return str(address).partition("/")[0]
