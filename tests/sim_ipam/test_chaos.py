"""A few seeds of the simulation in every test run; `make sim-ipam` runs many."""

from __future__ import annotations

import pytest

from tests.sim_ipam.chaos import SET_CLOCKS, SILENT, Chaos

pytestmark = pytest.mark.sim

# Seeds that failed once, with their number of operations and the cause.
FOUND = {
    (80001520, 1000): "the simulation removed all peers that knew the ring, and left an observer",
    (80002632, 1000): "the same with one voter of two, whose pods had ended",
    (60017426, 1000): "a returned peer lost its state, and registered only its first life again",
    (60018241, 1000): "the simulation let a new node restart alone while the first ring was lost",
    (40004643, 1000): "two nodes passed an address to each other forever, and virtual time stopped",
    (9, 300): "a crash between loss of state and adoption passed for knowledge",
    (3000154, 1000): "blocks were granted to a life that had not begun, so no removal ended it",
    (3000102, 1000): "Coordination had lost the first ring, and a lonely new node created another",
    (3000374, 1000): "a removed peer came back and died again, and no request ended its new life",
    (5000484, 1000): "gossip had forgotten a removed peer, so no claim noticed its lost return",
    (5000520, 1000): "two peers that never met both removed a third one, and both took its space",
    (5000825, 1000): "a returning peer did not know the owner of all space, which had joined later",
    (5001347, 1000): "the simulation cut a machine off from Coordination while its removal began",
    (7000664, 1000): "of two peers that used an address, the one whose pod had ended got it",
    (10000052, 1000): "a claimant gave away an address that it had got during its claim",
    (20000950, 1000): "a node without files used what it had granted after an old copy",
    (25, 300): "a leaving peer asked the receiver for what it had handed over, forever",
    (93, 300): "a fenced peer gave an address in the pass that handed it over",
    (118, 300): "the same with the victim's own requests",
    (1_000_003, 300): "an address that was asked back a second time had a deadline in the past",
    (6772, 1000): "an old grant to a claimant passed for the newest claim",
    (1553, 1000): "a leaving peer had one for an address that it no longer asked back",
    (70002040, 1000): "a node without files used what it granted to a peer that was removed since",
    (70008622, 1000): "a peer without blocks forgot the first ring, and created another one",
    (70012684, 1000): "a peer forgot a removal, and the removed peer's claim delayed a grant",
    (90001706, 1000): "the simulation left only an observer before the IPv6 ring existed",
    (90002265, 1000): "the same after a late removal had dropped the last ring document",
    (90002474, 1000): "a new peer created a second ring, because no running peer had a document",
    (80024464, 1000): "a copy of a disk without state ended the life of the original",
    (80033389, 1000): "the same while the original lost its files",
    (80026280, 1000): "a removal took an older fence for its own, so a life did not end",
    (80027750, 1000): "the simulation restored old records while a removed node started alone",
    (90007060, 1000): "a voter lost its files and its vote, and elected a second ring",
    (90008746, 1000): "a fence did not end a later life, which Coordination had lost",
    (90007356, 1000): "the simulated gossip kept two different documents with one version",
    (90008187, 1000): "only an observer was left, and it had lost the ring",
    (92001440, 1000): "a claim forgot a return when Coordination lost it",
    (94005590, 1000): "a peer without a ring did not wait for an unreachable one",
    (94006955, 1000): "the simulation expected a lost ring from a peer that never knew it",
    (95012542, 1000): "the simulation did not remove a peer on the only node that still knew it",
    (96002574, 1000): "a removed peer got blocks before it had registered its next life",
    (97008461, 1000): "the copy of a disk that knew no other peer did not wait for the original",
    (98001752, 1000): "a peer without files and pods ignored the registration of its later life",
    (99021210, 1000): "the simulation set a clock forward, and did not tell the core",
    (100012851, 1000): "the simulation looked for a lost ring while the node still searched peers",
    (100013310, 1000): "left out now: the only owner was off, unknown, and no longer registered",
    (101007914, 1000): "a leaving peer registered the two receivers of its families without end",
    (106014242, 1000): "a fence was too low and then lost, so a later life continued after a boot",
    (107065379, 1000): "the simulation gave up its removals just before the only peer was ready",
    (302000244, 1000): "a claim trusted holdings from an old copy of Coordination",
    (303000923, 1000): "the simulation expected a leave to end inside the claim of a dead peer",
    (303002340, 1000): "a peer answered a claim, lost its document, and took the same address",
    (304000053, 1000): "a peer lost a block with pods, and its document still passed for complete",
    (306000105, 1000): "a claim began again forever because of restored holdings",
    (306001181, 1000): "two claimants with widened holdings made each other begin again forever",
    (306002895, 1000): "a peer forgot that it was bound, and listed the grant of a removed donor",
    (882020, 1000): "the former takeover gave an address twice; see test_repeated_removals.py",
    (882991, 1000): "the same",
}


@pytest.mark.parametrize(("seed", "operations"), FOUND)
@pytest.mark.nightly
def test_earlier_failing_seeds_pass(seed: int, operations: int) -> None:
    Chaos(seed, operations).run()


@pytest.mark.parametrize("first", [0, SET_CLOCKS])
def test_cluster_comes_to_rest_when_new_nodes_replace_the_old_ones(first: int) -> None:
    for seed in range(first, first + 10):
        chaos = Chaos(seed, 0)
        for _ in range(6):
            chaos.callers.allocate()
            chaos.operators.join()
            chaos.operators.leave()

        chaos.run()


def test_random_operations_keep_all_invariants(sim_seed: int) -> None:
    Chaos((SILENT if sim_seed % 2 else SET_CLOCKS) + sim_seed, 500).run()
