"""Addresses at which peers behind NAT are reached, although no device of theirs has them. No I/O.

They are usually public. So only a mesh that requires a secret uses them, and not for a peer whose
link has worked at an address of its own.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace

from weave_gossip.core.status import PeerView
from weave_gossip.driver.node_facts import NodeFacts
from weave_model.peer import PeerName
from weave_model.prefix import address_text

# More than a mesh has peers. A member can invent names, so there must be a limit.
_MAX_LINKED = 8192


class NatAddresses:
    """The addresses of the Nodes, and the far end of the latest link to each peer."""

    def __init__(self, *, is_protected: bool) -> None:
        self._is_protected = is_protected
        self._by_node: dict[str, tuple[str, ...]] = {}
        self._internal: dict[str, tuple[str, ...]] = {}
        self._by_host: dict[str, NodeFacts] = {}
        self._names: dict[str, str] = {}
        self._linked: dict[PeerName, str] = {}

    def set_nodes(self, nodes: Iterable[NodeFacts]) -> None:
        """Replaces the Nodes."""
        nodes = list(nodes)
        self._internal = {node.name: node.addresses for node in nodes}
        self._names = {node.uid: node.name for node in nodes if node.uid}
        nodes = nodes if self._is_protected else []
        self._by_node = _external_addresses(nodes)
        self._by_host = {host: node for node in nodes for host in node.addresses}

    def linked(self, peer: PeerName, host: str) -> None:
        """A link to the peer came up, with `host` at its far end."""
        if self._is_protected:
            self._linked.pop(peer, None)
            self._linked[peer] = host
            if len(self._linked) > _MAX_LINKED:
                del self._linked[next(iter(self._linked))]

    def moved(self, before: PeerView, after: PeerView) -> None:
        """Forgets a link to an address that the peer has given up. It would pass for a gateway."""
        former = set(before.underlay_addresses).difference(after.underlay_addresses)
        if self._linked.get(after.name, "") in map(address_text, former):
            del self._linked[after.name]

    def fallbacks(self, host: str) -> tuple[str, ...]:
        """What a link tries if `host` takes no connection."""
        node = self._by_host.get(host)
        if node is None or not set(node.addresses).isdisjoint(self._linked.values()):
            return ()
        return self._by_node[node.name]

    def external(self, peer: PeerView) -> tuple[str, ...]:
        """The ExternalIPs of a peer's Node."""
        return self._by_node.get(self._node_of(peer), ())

    def internal(self, peer: PeerView) -> tuple[str, ...]:
        """The InternalIPs of a peer's Node."""
        return self._internal.get(self._node_of(peer), ())

    def described(self, peer: PeerView) -> PeerView:
        """The peer with the addresses of its Node and that of its link."""
        return replace(
            peer,
            external_addresses=self.external(peer),
            link_address=self._linked.get(peer.name, ""),
            node_addresses=self.internal(peer),
        )

    def _node_of(self, peer: PeerView) -> str:
        return self._names.get(peer.node_uid, peer.nickname)


def path_hosts(peer: PeerView, own: Sequence[str]) -> list[str]:
    """What a TCP path to a peer tries, in order. `own`: its underlay addresses."""
    link = peer.link_address
    if link in own:
        return list(own)
    # Any other address of a link may be a gateway that lets no connection in.
    first = link if link in peer.external_addresses else ""
    return list(filter(None, dict.fromkeys((first, *own, *peer.external_addresses, link))))


def _external_addresses(nodes: Iterable[NodeFacts]) -> dict[str, tuple[str, ...]]:
    """For the name of each Node, its first ExternalIP of each family that no other Node has."""
    nodes = list(nodes)
    counts = Counter(each for node in nodes for each in (*node.addresses, *node.external))
    found = {}
    for node in nodes:
        by_family: dict[bool, str] = {}
        for address in node.external:
            if counts[address] == 1:
                by_family.setdefault(":" in address, address)
        found[node.name] = tuple(by_family.values())
    return found
