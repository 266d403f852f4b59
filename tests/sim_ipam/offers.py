"""Finds an address that two nodes could give, before a caller happens to ask for it.

An address is given twice only if a request arrives at the wrong moment and gets just that address.
This check needs no request, so it finds a defect in fewer seeds.
"""

from __future__ import annotations

from tests.sim_ipam.broken import Broken
from tests.sim_ipam.peer import Peer
from weave_ipam.core.pool.pool import Pool
from weave_model.peer import PeerName
from weave_model.prefix import Prefix


class Offers:
    """Checks a peer when it becomes ready, and when its blocks change."""

    def __init__(self, peers: dict[int, Peer]) -> None:
        self._peers = peers
        # The blocks of each family that each ready machine had at its last check.
        self._checked: dict[PeerName, list[list[Prefix]]] = {}

    def check(self, peer: Peer) -> None:
        """Raises Broken if a free address of this peer runs in a container, or is free on another
        ready peer."""
        pools = _ready_pools(peer)
        blocks = [pool._held for pool in pools]
        if blocks == self._checked.get(peer.replica.place):
            return
        self._checked[peer.replica.place] = blocks
        for pool in pools:
            for number, other in self._peers.items():
                _check_containers(pool, number, other)
                for rival in _ready_pools(other) if other is not peer else []:
                    _check_blocks(pool, number, rival)


def _ready_pools(peer: Peer) -> list[Pool]:
    allocator = peer.allocator
    if allocator is None or allocator._progress.obstacle() is not None:
        return []
    return list(allocator._pools.values())


def _check_containers(pool: Pool, number: int, other: Peer) -> None:
    family = pool.family
    for key, in_use in other.containers.items():
        for address in in_use.addresses:
            if address.family is family and pool.space.is_free(address.address):
                raise Broken(f"{address} is free at {pool.me}, runs in {key} at {number}")


def _check_blocks(pool: Pool, number: int, rival: Pool) -> None:
    if rival.family is not pool.family:
        return
    for start, end in pool.space.free_runs(pool.ring.universe):
        for low, high in rival.space._held_in(start, end):
            for address in range(low, high):
                if rival.space.is_free(address):
                    host = Prefix.host(pool.family, address)
                    raise Broken(f"{host} is free at {pool.me} and at {number}")
