"""Facts about this peer that change while the service runs."""

from __future__ import annotations

from weave_gossip.core.facts import PeerFacts
from weave_gossip.network.own_addresses import OwnFacts

FIRST, SECOND = (bytes([10, 0, 0, 1]),), (bytes([10, 0, 0, 2]),)
FACTS = PeerFacts("a", bytes(16), 6783, underlay_addresses=FIRST)


def test_uid_that_is_known_only_after_the_start_is_published_once() -> None:
    published: list[PeerFacts] = []
    uids = iter(("", "uid-a", "uid-b"))
    own = OwnFacts(FACTS, published.append, lambda: next(uids))

    for _ in range(3):
        own.update(FIRST)

    assert [facts.node_uid for facts in published] == ["uid-a"]


def test_new_address_keeps_the_uid_and_a_missing_one_changes_nothing() -> None:
    published: list[PeerFacts] = []
    own = OwnFacts(FACTS, published.append, lambda: "uid-a")

    for found in (FIRST, SECOND, ()):
        own.update(found)

    assert [(f.underlay_addresses, f.node_uid) for f in published] == [
        (FIRST, "uid-a"),
        (SECOND, "uid-a"),
    ]
