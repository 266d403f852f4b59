"""Some seeds pass, and the simulation finds defects of earlier builds when they are put back."""

import pytest

from tests.sim_pods import agent
from tests.sim_pods.cluster import FAULTS, Cluster
from weave_kubernetes.follower import Follower
from weave_npc.core.pods.directory import PodDirectory
from weave_npc.core.pods.documents import Head
from weave_npc.core.pods.marks import Marks
from weave_npc.core.pods.other_pods import OtherPods

pytestmark = pytest.mark.sim


def reaches_all(self, _peers):
    self.others.reached = set(self.documents.of_peer)
    self._judge(self.others.reached)


def exempts_silent_nodes(self, name, doubt=OtherPods._doubt):
    return (
        None if name in self._nodes and self._nodes[name].is_kubelet_silent else doubt(self, name)
    )


def takes_any_document(self, node, _snapshot):
    return self._own_document(node) is not None


def forgets(change):
    return lambda stored: Marks({k: change(mark) for k, mark in stored.items()})


# What is replaced, the rule that fails, and the first seed to try.
DEFECTS = {
    "cd372b46: a document counts although gossip does not reach its node": (
        (PodDirectory, "reach", reaches_all),
        "still has",
        12,
    ),
    "293f564c: a restart takes a document that the API server has overtaken": (
        (agent, "Marks", forgets(lambda mark: mark._replace(version=0))),
        "has returned",
        9,
    ),
    "293f564c: the end of a watch brings the old document back": (
        (OtherPods, "_may_replace", takes_any_document),
        "has returned",
        1,
    ),
    "088d5fbc: a list comes from a cache that lags": (
        (Follower, "_is_past", lambda *_: False),
        "has returned",
        3,
    ),
    "6e4db63f: a document does not name the addresses that pods have lost": (
        (agent, "Head", lambda *fields, **more: Head(*fields, **more)._replace(retired={})),
        "has returned|has the ended",
        1,
    ),
    "a node with a silent kubelet gets no watch": (
        (OtherPods, "_doubt", exempts_silent_nodes),
        "still has",
        77,
    ),
    "a restart forgets the DELs": (
        (agent, "Marks", forgets(lambda mark: mark._replace(lost={}))),
        "has returned",
        1,
    ),
}


@pytest.mark.parametrize("seed", [1, 2, 335, 373, 427, 694, 962])
def test_rules_hold(seed):
    cluster = Cluster(seed)

    cluster.run()

    assert cluster.judge.compared > 50


@pytest.mark.parametrize(("seed", "fault"), list(enumerate(dict.fromkeys(FAULTS))))
def test_label_counts_for_at_most_a_minute_after_a_single_fault(seed, fault):
    cluster = Cluster(seed)

    cluster.run_with(fault)

    assert 0 < cluster.judge.longest_s <= 60


@pytest.mark.parametrize(("patch", "words", "first"), DEFECTS.values(), ids=DEFECTS)
def test_simulation_finds_a_defect_that_is_put_back(monkeypatch, patch, words, first):
    def search():
        for seed in range(first, first + 200):
            Cluster(seed).run()

    monkeypatch.setattr(*patch)

    with pytest.raises(AssertionError, match=words):
        search()
