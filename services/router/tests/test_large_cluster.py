"""Paths of a node with many peers."""

import random

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.paths.liveness import State
from weave_router.core.paths.prober import RATE, Prober, Target

PEERS = [PeerName(b"\x02" + number.to_bytes(5)) for number in range(1000)]


def probing() -> Prober:
    prober = Prober(random.Random(1))
    prober.follow(dict.fromkeys(PEERS, Target("vxlan", Prefix.parse("fe80::1"), 1280, 1400)), 0)
    return prober


def run(prober: Prober, seconds: range, silent: set[PeerName]) -> int:
    """Returns the number of probes."""
    count = 0
    for now in seconds:
        for probe in prober.due(now):
            count += 1
            if probe.peer not in silent:
                prober.answered(probe.token, now)
    return count


def test_few_broken_paths_return_as_fast_as_in_a_small_cluster() -> None:
    prober = probing()
    run(prober, range(60), silent=set(PEERS[:10]))
    assert prober.verdicts()[PEERS[0]].state is State.DOWN

    run(prober, range(60, 66), silent=set())

    assert {verdict.state for verdict in prober.verdicts().values()} == {State.UP}


def test_probes_keep_their_rate_when_all_paths_are_broken() -> None:
    prober = probing()
    run(prober, range(120), silent=set(PEERS))

    count = run(prober, range(120, 320), silent=set(PEERS))

    assert count < 1.1 * RATE * 200
