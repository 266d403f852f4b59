"""Compares the ways to other nodes with the ring: does a packet for a block reach its owner?"""

from __future__ import annotations

from collections.abc import Iterator

from weave_cli.diagnosis.verify.beliefs import Beliefs, Peer, bare
from weave_cli.diagnosis.verify.seen import Hop, Seen
from weave_model.prefix import Prefix


def probe(block: Prefix) -> Prefix:
    """The address that stands for a block. The first and last ones can have routes of their own,
    because nodes use them."""
    return Prefix.host(block.family, block.address + block.size // 2)


def differences(beliefs: Beliefs, seen: Seen) -> Iterator[str]:
    """At most one for each peer."""
    for peer in beliefs.peers():
        yield from _of_peer(peer, seen)


def _of_peer(peer: Peer, seen: Seen) -> Iterator[str]:
    for block in peer.blocks:
        hop, there = seen.hops[probe(block)], f"packets to {block}, a block of {peer.name},"
        if hop.refusal:
            yield f"{there} are not sent: {hop.refusal}"
            return
        planned = peer.ways[block.family]
        if hop != planned:
            yield f"{there} leave {_where(hop)}, but the path to {peer.hop} leads {_where(planned)}"
            return


def _where(hop: Hop) -> str:
    return f"to {bare(hop.end)} through {hop.device}" if hop.end else f"through {hop.device}"
