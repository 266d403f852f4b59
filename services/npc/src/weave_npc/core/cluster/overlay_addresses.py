"""Decides which address blocks of policies mean the overlay address of a node.

Packets between a node and pods have its overlay address, which ipam chooses among those of pods.
Policies know a node by the addresses in its Node object. So the overlay address matches if one of
those is in a block, and none is in an exception. There are two other cases:

- A block or exception that is exactly the overlay address decides.
- In a family in which the Node object has no address, the overlay address stands for itself.
"""

from __future__ import annotations

from dataclasses import replace
from functools import lru_cache

from weave_model.prefix import Prefix, subtract
from weave_npc.core.facts import Node
from weave_npc.core.policies.policy import Networks, Peer, Policy, Rule

# A limit, because blocks of deleted policies stay until a node changes.
_CACHED_BLOCKS = 1024


class OverlayAddresses:
    """The overlay addresses of all nodes, each with the addresses that it stands for."""

    def __init__(self) -> None:
        self._known_as: dict[Prefix, tuple[Prefix, ...]] = {}
        self._converted = lru_cache(_CACHED_BLOCKS)(self._convert)

    def follow(self, before: Node | None, after: Node | None) -> None:
        """Takes the change of one node."""
        old, new = known_as(before), known_as(after)
        if old != new or not new.items() <= self._known_as.items():
            self._converted.cache_clear()
        for address, meant in old.items():
            # Another node may have got the address already.
            if self._known_as.get(address) == meant:
                del self._known_as[address]
        self._known_as |= new

    def matches(self, networks: Networks, address: Prefix) -> bool:
        """Whether the blocks mean the address of a packet."""
        meant = self._known_as.get(address)
        if meant is None or address in networks.hosts or address in networks.holes:
            return networks.contains(address)
        is_excepted = any(hole.contains(each) for hole in networks.holes for each in meant)
        return not is_excepted and any(map(networks.contains, meant))

    def for_packets(self, policy: Policy) -> Policy:
        """The policy with blocks that have exactly the addresses that match."""
        return replace(
            policy,
            ingress=policy.ingress and tuple(map(self._rule, policy.ingress)),
            egress=policy.egress and tuple(map(self._rule, policy.egress)),
        )

    def _rule(self, rule: Rule) -> Rule:
        return replace(rule, peers=rule.peers and tuple(map(self._peer, rule.peers)))

    def _peer(self, peer: Peer) -> Peer:
        return self._converted(peer) if isinstance(peer, Networks) else peer

    def _convert(self, peer: Networks) -> Networks:
        matching = {each for each in self._known_as if self.matches(peer, each)}
        return Networks(
            tuple(subtract([*peer.blocks, *matching], self._known_as.keys() - matching))
        )


def known_as(node: Node | None) -> dict[Prefix, tuple[Prefix, ...]]:
    """The overlay addresses of a node that stand for others."""
    if node is None:
        return {}
    return {
        address: meant
        for address in node.overlay
        if (meant := tuple(each for each in node.addresses if each.family is address.family))
    }
