"""Which source gives the pods of another node, and which watches that takes."""

from dataclasses import replace

import pytest

from services.npc.tests.directories import HIGH, LOW, SPREAD_S, A, B, Scene, document, ring
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_npc.core.pods import watches
from weave_npc.core.pods.other_pods import PodSource
from weave_npc.core.pods.watches import ALL, CALM_S, LARGE, MOST_WATCHED
from weave_npc.pods.marks_file import NAME, MarksFile
from weave_policy.facts import Pod, PodKey

AT_A, AT_B = Prefix.parse("10.32.0.5"), Prefix.parse("10.40.0.5")
WEB = Pod(PodKey("shop", "web"), {"app": "web"}, (AT_A,), node="a", uid="u")
PLAIN = replace(WEB, labels={})
RESTART_S = int(watches.RESTART_S)


def large(marks=None, **fields):
    scene = Scene(PodSource.AUTO, marks).start().with_mesh()
    more(scene, LARGE - 1, **fields or {"is_kubelet_unready": True})
    return scene


def more(scene, count, **fields):
    for number in range(count):
        scene.node(f"more-{number}", **fields)


@pytest.fixture
def auto():
    scene = large()
    scene.mesh(A, WEB)
    scene.mesh(B)
    assert not scene.tick()
    assert scene.directory.is_settled
    return scene


@pytest.fixture
def mesh():
    return Scene(PodSource.MESH).start().with_mesh()


FAULTS = {
    "silent kubelet": (lambda s: s.node("a", publisher=A, is_kubelet_silent=True), 0),
    "lost API server": (lambda s: s.mesh(A, WEB, is_outdated=True), 0),
    "npc away": (lambda s: s.directory.hear_away(A, is_away=True), 0),
    "older version": (lambda s: s.mesh(A, version=1), 0),
    "taint": (lambda s: s.node("a", publisher=A, is_agent_unready=True), RESTART_S),
    "partition": (lambda s: s.directory.reach({B}), RESTART_S),
    "lost document": (lambda s: s.directory.lose(A), RESTART_S),
    "no annotation": (lambda s: s.node("a"), RESTART_S),
    "new peer": (lambda s: s.node("a", publisher=PeerName(b"second")), RESTART_S),
    "foreign address": (lambda s: s.mesh(A, WEB, Pod(PodKey("x", "y"), {}, (AT_B,))), RESTART_S),
}


@pytest.mark.parametrize(("fault", "patience_s"), FAULTS.values(), ids=FAULTS)
def test_node_in_doubt_keeps_its_pods_until_its_watch_has_delivered(auto, fault, patience_s):
    fault(auto)

    assert not auto.tick(patience_s + SPREAD_S - 1)
    assert auto.tick(1) == {"a"}
    assert auto.labels() == [WEB.labels]
    auto.list(PLAIN)
    assert auto.labels() == [{}]
    assert auto.directory.reason == "the cluster has 101 nodes; the API server for a"


def test_objects_stay_after_a_watch_until_a_newer_document_comes(auto):
    auto.directory.reach({B})
    auto.tick(60)
    auto.list(PLAIN)

    auto.directory.reach({A, B})
    assert not auto.tick(int(CALM_S))
    assert auto.labels() == [{}]

    auto.mesh(A, WEB)
    assert auto.labels() == [WEB.labels]


def test_link_that_comes_and_goes_does_not_put_off_the_watch(auto):
    for _ in range(2):
        auto.directory.reach({B})
        auto.tick(15)
        auto.directory.reach({A, B})
        watched = auto.tick(2)

    assert watched == {"a"}


def test_one_watch_replaces_many_until_half_of_them_are_left(auto):
    more(auto, MOST_WATCHED + 1)
    assert auto.tick(60) == {ALL}
    assert auto.directory.reason == "the mesh may lack pods of 21 nodes, such as more-0"

    more(auto, MOST_WATCHED // 2, is_kubelet_unready=True)
    assert auto.tick(60) == {ALL}
    more(auto, MOST_WATCHED // 2 + 1, is_kubelet_unready=True)
    assert len(auto.tick(60)) == MOST_WATCHED // 2


def test_nodes_that_return_from_an_outage_of_the_api_server_start_no_watch(auto):
    auto.mesh(A, WEB, is_outdated=True)

    assert not auto.tick(100, is_following=False)
    assert not auto.tick(35)
    auto.mesh(A, WEB)
    assert not auto.tick(60)


@pytest.mark.parametrize(("agrees", "watched"), [(True, set()), (False, {"a"})])
def test_restart_takes_no_document_that_the_api_server_has_overtaken(tmp_path, agrees, watched):
    file, published = MarksFile(tmp_path), document("a", WEB)
    before = large(file.marks)
    before.directory.hear(A, (1, 1), published)
    before.mesh(B)
    before.directory.reach({B})
    before.list(WEB if agrees else PLAIN)
    before.directory.reach({A, B})
    before.tick(60)
    file.save()

    after = large(MarksFile(tmp_path).marks)
    after.directory.hear(A, (1, 1), published)
    after.mesh(B)

    assert after.tick() == watched
    assert after.labels() == [WEB.labels] * agrees


def test_restart_takes_no_older_document_from_the_disk_of_gossip(tmp_path):
    file = MarksFile(tmp_path)
    before = Scene(PodSource.MESH, file.marks).start().with_mesh()
    for stamp, pods in enumerate(([WEB], [])):
        before.directory.hear(A, (1, stamp), document("a", *pods, version=7))
        file.save()
    with (tmp_path / NAME).open("ab") as torn:
        torn.write(b'["a", 1')

    after = Scene(PodSource.MESH, MarksFile(tmp_path).marks).start().with_mesh()
    after.directory.hear(A, (1, 0), document("a", WEB, version=7))

    assert after.labels() == []


def test_file_of_marks_stays_small_and_recovers_from_a_failure(tmp_path):
    file = MarksFile(tmp_path)
    (tmp_path / NAME).mkdir()
    for version in range(1, 5000):
        file.marks["a"] = file.marks["a"]._replace(version=version)
        file.save(tries_again=version == 20)
        if version == 10:
            (tmp_path / NAME).rmdir()

    assert MarksFile(tmp_path).marks["a"].version == 4999
    assert (tmp_path / NAME).stat().st_size < 70_000


def test_documents_count_again_after_a_restore_of_etcd(auto):
    auto.directory.reach({B})
    auto.tick(60)
    auto.directory.listed("a", [], 10**9)
    auto.directory.reach({A, B})
    auto.tick(60)

    auto.directory.listed("n1", [], 1)
    auto.mesh(A, PLAIN)
    auto.tick(60)
    auto.list(PLAIN)
    assert not auto.tick(60)
    auto.mesh(A, WEB)

    assert auto.labels() == [WEB.labels]


def test_start_waits_for_late_documents_but_not_for_long():
    scene = large(publisher=B)

    assert not scene.tick(int(watches.EMPTY_START_S) - 1)
    assert not scene.directory.is_settled
    assert scene.tick(1) == {ALL}


def test_start_among_many_nodes_without_a_publisher_lists_all_pods_at_once():
    assert large(is_kubelet_unready=False).tick(has_mesh=False) == {ALL}


def test_small_cluster_takes_no_label_from_the_mesh():
    scene = Scene(PodSource.AUTO).start().with_mesh()
    scene.mesh(A, WEB)
    assert scene.labels() == []

    scene.list(PLAIN)
    scene.mesh(A, WEB)

    assert scene.labels() == [{}]


def test_pods_of_a_deleted_node_go(auto):
    before = auto.world.nodes["a"]
    auto.enforcement.remove_node("a")
    auto.directory.follow_node(before, None)

    assert auto.labels() == []


def test_address_of_another_node_is_ignored_and_named(mesh):
    mesh.mesh(B, WEB, Pod(PodKey("shop", "both"), {}, (AT_A, AT_B)))

    assert mesh.addresses() == {"both": (AT_B,)}
    assert mesh.directory.documents.foreign == {B: (AT_A, AT_A)}


def test_member_that_poses_as_another_node_replaces_no_pod(mesh):
    mesh.mesh(A, WEB)

    mesh.hear(B, document("a", replace(PLAIN, addresses=(AT_B,)), version=2**63))
    mesh.mesh(A, WEB)

    assert [pod.labels for pod in mesh.world.pods_at(AT_A)] == [WEB.labels]
    assert not mesh.tick(60)


def test_pod_counts_only_while_its_node_owns_the_address(mesh):
    mesh.mesh(A, WEB)
    mesh.directory.lose(A)
    assert mesh.addresses() == {"web": (AT_A,)}

    mesh.directory.learn_ring(ring((LOW, B), (HIGH, B)))

    assert mesh.addresses() == {}
    assert not mesh.directory.documents.of_peer


def test_families_are_judged_by_their_own_ring(mesh):
    universe, address = Prefix.parse("fd00::/64"), Prefix.parse("fd00::5")
    mesh.mesh(A, replace(WEB, addresses=(AT_A, address)))
    assert mesh.addresses() == {"web": (AT_A,)}

    mesh.directory.learn_ring(RingView(universe, (OwnedBlock(universe, A),)))

    assert mesh.addresses() == {"web": (AT_A, address)}


@pytest.mark.parametrize("names", ["az", "za"])
def test_peer_keeps_its_pods_under_another_name_of_its_node(mesh, names):
    for name in names:
        mesh.hear(A, document(name, WEB))

    assert mesh.addresses() == {"web": (AT_A,)}


def test_pods_are_read_once_and_kept_once(auto, monkeypatch):
    """A large cluster has 150,000 of them."""
    auto.mesh(A, WEB)
    [[pod]] = (each.values() for each in auto.directory.others.in_force.values())
    assert pod is auto.world.pods[pod.key]

    monkeypatch.setattr(auto.directory.documents, "pods", pytest.fail)
    auto.node("a", publisher=A)
