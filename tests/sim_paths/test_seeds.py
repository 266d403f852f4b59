"""Some seeds pass, and the simulation finds faults of earlier builds when they are put back."""

from collections import Counter
from dataclasses import replace

import pytest

from tests.sim_paths.cluster import Cluster
from weave_router.core.encryption import Stage, stage
from weave_router.core.paths import path_builder, peer_stages
from weave_router.core.paths.peer_stages import PeerStages
from weave_router.core.planner.peer_path import Transport, WireGuard
from weave_router.core.rules.closed_ports import ALL_PORTS

pytestmark = pytest.mark.sim


def never_holds(*args, **options):
    found = stage(*args, **options)
    return Stage.LISTEN if found is Stage.HOLD else found


def ignores_headers(*args, **options):
    return replace(WireGuard(*args, **options), has_headers=True)


# What is replaced, the invariant that fails, and the first seed to try.
FAULTS = {
    "plaintext to a peer in mode on": ((peer_stages, "stage", never_holds), "which is on", 14),
    "established before an encrypted probe": (
        (PeerStages, "lacks_encrypted_probe", lambda *_: False),
        "without an encrypted probe",
        1,
    ),
    "sleeve gets packets before their headers": (
        (path_builder, "WireGuard", ignores_headers),
        "lacks the headers",
        1,
    ),
    "a late document brings plaintext back": (
        (peer_stages, "is_outdated", lambda *_: False),
        "again",
        5,
    ),
}


def test_invariants_hold_on_all_kinds_of_tunnels():
    seen = Counter()

    for cluster in map(Cluster, range(1, 7)):
        cluster.run()
        seen += cluster.seen

    assert seen.keys() >= {*Transport, *ALL_PORTS, Stage.TRUSTED} - {Transport.DIRECT}


@pytest.mark.parametrize(("patch", "words", "first"), FAULTS.values(), ids=FAULTS)
def test_simulation_finds_a_fault_that_is_put_back(monkeypatch, patch, words, first):
    def search():
        for seed in range(first, first + 100):
            Cluster(seed).run()

    monkeypatch.setattr(*patch)

    with pytest.raises(AssertionError, match=words):
        search()
