"""The simulator finds defects: a core with a planted defect fails after a few seeds."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.sim import __main__ as command
from tests.sim.trouble import run_trouble
from weave_gossip.core.broadcast.anti_entropy import AntiEntropy
from weave_gossip.core.broadcast.fetcher import Fetcher
from weave_gossip.core.documents import Document
from weave_gossip.core.effects import Effect, PersistDocument
from weave_gossip.core.links.health import LinkHealth
from weave_gossip.core.membership.topology import Topology
from weave_gossip.core.outbox import Outbox
from weave_gossip.core.peering.overlay import Overlay
from weave_gossip.core.publishing.author import Author
from weave_gossip.core.replica.store import Merged, Replica
from weave_model.peer import PeerName

pytestmark = pytest.mark.sim

SEEDS = range(1, 31)
PEERS = 6
SECONDS = 25.0


def the_last_to_arrive_wins(monkeypatch: pytest.MonkeyPatch) -> None:
    def merge(
        self: Replica, document: Document, *, must_fit: bool = False, replaces: bool = False
    ) -> Merged:
        held = self.get(document.id)
        if held is not None and held.fingerprint == document.fingerprint:
            return Merged.SAME
        self._quota.take(document, held, must=True)
        self._put(document, held)
        return Merged.NEWER

    monkeypatch.setattr(Replica, "merge", merge)


def no_peer_compares_digests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(AntiEntropy, "compare", lambda self, link, state_digest, now: None)


def no_peer_asks_for_missing_documents(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Fetcher, "learn", lambda self, link, versions, *, at_once, now: None)


def silent_links_are_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LinkHealth, "drop_due", lambda self: float("inf"))


def a_lost_link_leaves_the_tree_as_it_was(monkeypatch: pytest.MonkeyPatch) -> None:
    def unlink(self: Topology, one: PeerName, other: PeerName) -> None:
        for here, there in ((one, other), (other, one)):
            self._neighbours[here].pop(there)

    monkeypatch.setattr(Topology, "_unlink", unlink)


def documents_are_sent_before_they_are_stored(monkeypatch: pytest.MonkeyPatch) -> None:
    put = Outbox.put

    def late(self: Outbox, effect: Effect) -> None:
        if not isinstance(effect, PersistDocument):
            put(self, effect)

    monkeypatch.setattr(Outbox, "put", late)


def a_lost_life_is_not_outlived(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Author, "dispute", lambda self, seen, *, is_memory: None)


def a_split_is_never_mended(monkeypatch: pytest.MonkeyPatch) -> None:
    def dial(self: Overlay, now: float) -> tuple[list[object], float]:
        return [], float("inf")

    monkeypatch.setattr(Overlay, "dial", dial)


def run_seeds() -> None:
    for seed in SEEDS:
        run_trouble(seed, peers=PEERS, seconds=SECONDS)


@pytest.mark.parametrize(
    "plant",
    [
        the_last_to_arrive_wins,
        no_peer_compares_digests,
        no_peer_asks_for_missing_documents,
        silent_links_are_kept,
        a_lost_link_leaves_the_tree_as_it_was,
        documents_are_sent_before_they_are_stored,
        a_lost_life_is_not_outlived,
        a_split_is_never_mended,
    ],
    ids=lambda plant: plant.__name__,
)
def test_simulator_finds_a_planted_defect(
    plant: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    plant(monkeypatch)

    with pytest.raises(AssertionError, match="seed"):
        run_seeds()


def test_command_fails_and_names_the_seed_to_replay(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    documents_are_sent_before_they_are_stored(monkeypatch)

    code = command.main(["--seed", "5", "--seeds", "2", "--peers", "4", "--seconds", "5"])

    assert code == 1
    assert "replay: make sim SEED=5 SEEDS=1" in capsys.readouterr().out
