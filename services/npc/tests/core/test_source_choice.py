"""Which source `podSource=auto` chooses."""

from __future__ import annotations

import pytest

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_npc.core.cluster import source_choice
from weave_npc.core.cluster.source_choice import SourceChoice, Survey, survey
from weave_npc.core.facts import Node, Pod, PodKey

DELAY_S = 200


def names(count):
    return {f"n{number:02}" for number in range(count)}


class Chooser:
    def __init__(self):
        self.choices = SourceChoice(DELAY_S)

    def at(self, now, lacking=0, *, nodes=1000, has_mesh=True, **found):
        seen = Survey(names(lacking), **found)
        return self.choices.choose(nodes, lambda: seen, now, has_mesh=has_mesh)


@pytest.fixture
def chooser():
    return Chooser()


def test_size_decides_with_another_limit_for_the_way_back(chooser):
    found = [chooser.at(0, nodes=nodes).is_mesh for nodes in (100, 101, 80, 79, 100, 101)]

    assert found == [False, True, True, False, False, True]


def test_small_cluster_waits_for_nothing_and_reads_no_document():
    choices = SourceChoice(DELAY_S)

    assert not choices.choose(100, pytest.fail, 0, has_mesh=False).is_mesh
    assert not choices.has_timers


def test_start_waits_while_documents_arrive(chooser):
    found = [
        chooser.at(0, 0, has_mesh=False),
        chooser.at(20, 90, awaited=90, complete=9),
        chooser.at(40, 50, awaited=50, complete=49),
    ]

    assert found == [None] * 3
    assert chooser.at(60, 2, awaited=2, complete=97)[::2] == (True, names(2))


def test_start_takes_the_api_server_if_the_mesh_stays_silent(chooser):
    assert chooser.at(0, 90, awaited=90, has_mesh=False) is None
    assert not chooser.at(source_choice.SILENCE_S, 90, awaited=90, has_mesh=False).is_mesh


def test_upgrade_keeps_the_api_server_until_few_old_agents_are_left(chooser):
    first = chooser.at(0, 90, has_mesh=False)

    assert first == (False, "the mesh does not have all pods of 90 nodes, such as n00", set())
    assert not chooser.at(1, 6).is_mesh
    assert chooser.at(2, 5)[::2] == (True, names(5))


def test_document_that_is_late_for_a_moment_starts_no_watch(chooser):
    chooser.at(0)

    found = [chooser.at(*each).watched for each in ((1, 1), (5, 1), (6, 0), (7, 1), (12, 1))]

    assert found == [set(), set(), set(), set(), names(1)]
    assert chooser.choices.has_timers


def test_few_agents_that_stay_down_are_watched_and_do_not_end_the_mesh(chooser):
    chooser.at(0)

    found = [chooser.at(now, stopped=names(15))[::2] for now in (0, 59, 60, 1000)]

    assert found == [(True, set())] * 2 + [(True, names(15))] * 2


def test_mesh_is_left_only_if_many_nodes_lack_documents_for_long(chooser):
    chooser.at(0)

    steps = (1, 11), (200, 10), (201, 11), (400, 11), (401, 11)

    assert [chooser.at(*each).is_mesh for each in steps] == [True] * 4 + [False]


def test_watches_are_limited_and_the_reason_says_so(chooser):
    chooser.at(0)
    chooser.at(1, 23, stopped={"a"})

    found = chooser.at(100, 23, stopped={"a"})

    assert found.watched == names(20)
    assert found.reason.endswith("n19; pods of 4 more nodes may be unknown or out of date")


def test_survey_sorts_nodes_by_what_they_publish():
    whole, partial, late = (PeerName(bytes([2, 0, 0, 0, 0, last])) for last in (1, 2, 3))
    nodes = [
        Node("whole", publisher=whole),
        Node("stopped", publisher=whole, is_agent_unready=True),
        Node("partial", publisher=partial),
        Node("late", publisher=late, is_kubelet_unready=True),
        Node("old"),
        Node("joining", is_kubelet_unready=True),
        Node("broken", is_kubelet_unready=True),
    ]
    pods = [
        Pod(PodKey("shop", "pending"), node="joining"),
        Pod(PodKey("shop", "web"), addresses=(Prefix.parse("10.1.0.1"),), node="broken"),
    ]

    found = survey(nodes, pods, {whole: True, partial: False}.get, lambda _: True)

    assert found == Survey({"partial", "late", "old", "broken"}, 1, {"stopped"}, 2)


def test_mesh_is_left_if_more_agents_stay_down_than_can_be_watched(chooser):
    found = [chooser.at(now, stopped=names(23)) for now in (0, 60, 59 + DELAY_S, 60 + DELAY_S)]

    assert [each.is_mesh for each in found] == [True, True, True, False]
    assert found[2].reason.endswith("pods of 3 more nodes may be unknown or out of date")
    assert not chooser.at(300, stopped=names(11)).is_mesh
    assert chooser.at(301, stopped=names(10)).is_mesh


def test_rollout_with_many_agents_down_at_a_time_keeps_the_mesh(chooser):
    for step in range(20):
        assert chooser.at(30 * step, stopped={f"{step}-{each}" for each in names(50)}).is_mesh


def test_start_does_not_wait_for_ever_while_documents_trickle_in(chooser):
    found = [chooser.at(5 * step, 300, awaited=300, complete=step) for step in range(40)]

    assert found[35] is None
    assert not found[36].is_mesh


def test_unreachable_publisher_is_stopped_unless_its_machine_is_gone():
    peer = PeerName(bytes([2, 0, 0, 0, 0, 1]))
    nodes = [Node("cut", publisher=peer), Node("off", publisher=peer, is_kubelet_silent=True)]

    assert survey(nodes, [], lambda _: True, lambda _: False).stopped == {"cut"}


@pytest.mark.parametrize("state", ["stopped", "silent"])
def test_change_to_the_mesh_takes_no_document_that_may_be_outdated(chooser, state):
    chooser.at(0, nodes=100)

    assert chooser.at(1, **{state: {"a"}})[::2] == (True, {"a"})


def test_outage_of_a_zone_starts_no_watch_and_ends_none(chooser):
    chooser.at(0, stopped={"n07"})

    found = [chooser.at(now, silent=names(300))[::2] for now in (1, 100, 1000)]

    assert found == [(True, {"n07"})] * 3
    assert not chooser.choices.has_timers
    assert chooser.at(1001, stopped={"n07"}).watched == {"n07"}
    assert not chooser.at(1002).watched


def test_silent_node_gives_its_watch_to_one_that_runs(chooser):
    found = [
        chooser.at(now, stopped=stopped, silent=names(300)).watched
        for now, stopped in ((0, set()), (1, {"z"}), (61, {"z"}))
    ]

    assert [(len(each), "z" in each) for each in found] == [(20, False), (20, False), (20, True)]
