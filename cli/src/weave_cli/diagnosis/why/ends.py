"""Finds out which pod, node or address the user means."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Sequence

from weave_cli.console.failure import Unusable
from weave_cli.diagnosis.why.facts import OUTSIDE, End, Item, Place, nickname, owner_of
from weave_cli.sources.answers import Answers
from weave_model.prefix import Prefix

OWN_OVERLAY = "weave:expose"


class Ends:
    """The pods, nodes and blocks that this node knows."""

    def __init__(self, answers: Answers, items: Sequence[Item]) -> None:
        self._answers = answers
        overlay = (i for i in items if i.attachment.key.container_id == OWN_OVERLAY)
        # The hardware address of the node, as its pods see it. Empty: unknown.
        self.gateway_mac = next((item.attachment.mac for item in overlay), "")
        self._pods = [i for i in items if i.attachment.key.container_id != OWN_OVERLAY]

    def addresses(self, word: str) -> list[Prefix]:
        """All addresses of a pod of this node, a node, `outside`, or the address itself. Empty: a
        pod or container that this node does not have."""
        if word == "outside":
            return list(OUTSIDE.values())
        if "/" not in word:
            with contextlib.suppress(ValueError):
                return [Prefix.parse(word)]
            if found := self._node_addresses(word):
                return found
        named = self._named(word)
        return [Prefix.parse(text) for pod in named for text in pod.attachment.addresses]

    def remark(self, word: str) -> str:
        """Says which sandbox a name stands for. Empty: it has at most one."""
        named = self._named(word)
        container = named[0].attachment.key.container_id if named else ""
        older = (e.attachment for e in named if e.attachment.key.container_id != container)
        others = ", ".join(text.partition("/")[0] for each in older for text in each.addresses)
        return others and f"this is the newest sandbox of {word}; an older one still has {others}"

    def _named(self, word: str) -> list[Item]:
        """The interfaces of a pod. Those of its newest sandbox come first, in their order."""
        named = [pod for pod in self._pods if word and name_of(pod) == word]
        newest = max(named, key=lambda e: (e.sandbox_exists, e.attachment.generation), default=None)
        container = newest.attachment.key.container_id if newest else ""
        return sorted(named, key=lambda each: each.attachment.key.container_id != container)

    def find(self, address: Prefix) -> End:
        """The pod or node with this address."""
        text, me = str(address), self._me
        for pod in self._pods:
            if text in pod.attachment.addresses:
                return End(Place.POD, address, name_of(pod), me, pod)
        for peer, addresses in self._nodes():
            if address in addresses:
                place = Place.NODE if peer == me else Place.REMOTE_NODE
                return End(place, address, f"node {nickname(self._answers, peer)}", peer)
        old = self._answers.router.migration_from if self._answers.router else ()
        if any(Prefix.parse(each).contains(address) for each in old):
            return End(Place.OLD_POD, address)
        if "ipam" in self._answers.problems:
            raise Unusable(self._answers.problems["ipam"])
        owner = owner_of(self._answers, address)
        if owner is None:
            return End(Place.OUTSIDE, address, "outside" if address in OUTSIDE.values() else "")
        if not owner:
            return End(Place.UNOWNED, address)
        return End(Place.UNUSED if owner == me else Place.REMOTE_POD, address, peer=owner)

    @property
    def _me(self) -> str:
        """The name of this peer. Both services know it."""
        known = self._answers.ipam or self._answers.gossip
        return known.name if known else ""

    def _node_addresses(self, name: str) -> list[Prefix]:
        wanted = {name, name.removeprefix("node ")}
        return [
            address
            for peer, addresses in self._nodes()
            if wanted & {peer, nickname(self._answers, peer)}
            for address in addresses
        ]

    def _nodes(self) -> Iterable[tuple[str, list[Prefix]]]:
        """Each peer with its addresses. That of this node in the overlay is one of them."""
        gossip, router = self._answers.gossip, self._answers.router
        for peer in gossip.peers if gossip else ():
            own = router.overlay_addresses if router and gossip and peer.name == gossip.name else ()
            yield peer.name, [Prefix.parse(text) for text in (*peer.underlay_addresses, *own)]


def pair(ends: Sequence[Sequence[Prefix]], words: Sequence[str]) -> tuple[Prefix, Prefix]:
    """An address of each end, both of the same family. Raises Unusable."""
    for source in ends[0]:
        for destination in ends[1]:
            if source.family is destination.family:
                return source, destination
    raise Unusable(f"{words[0]} and {words[1]} have no address family in common")


def name_of(pod: Item) -> str:
    """`shop/web`. Empty: unknown."""
    workload = pod.attachment.workload
    if not workload.name:
        return ""
    return f"{workload.namespace}/{workload.name}" if workload.namespace else workload.name
