"""With pods from the API server, the mesh says sooner which addresses they have."""

from __future__ import annotations

import random
import zlib
from dataclasses import replace

import pytest

from services.npc.tests.directories import RING, A, B, Scene, document
from weave.npc.v1 import documents_pb2 as pb
from weave_model.attachment import AttachmentKey
from weave_model.prefix import Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_policy.facts import Pod, PodKey

ONE, TWO, AT_B = map(Prefix.parse, ("10.32.0.1", "10.32.0.2", "10.40.0.1"))


def pod(name, *addresses, app="web", uid="0"):
    return Pod(PodKey("shop", name), {"app": app}, addresses, node="a", uid=uid)


@pytest.fixture
def reader():
    scene = Scene().start().with_mesh()
    scene.list()
    return scene


@pytest.mark.parametrize("order", [1, -1])
def test_pod_has_its_address_before_its_status_and_keeps_its_labels(reader, order):
    steps = [lambda: reader.api(pod("web")), lambda: reader.mesh(A, pod("web", ONE, app="admin"))]

    for step in steps[::order]:
        step()

    assert (reader.addresses(), reader.labels()) == ({"web": (ONE,)}, [{"app": "web"}])


def test_node_cannot_invent_a_pod(reader):
    reader.mesh(A, pod("web", ONE))

    assert reader.addresses() == {}


@pytest.mark.parametrize(("peer", "address"), [(B, AT_B), (B, ONE), (A, AT_B)])
def test_address_counts_only_from_the_node_that_has_both(reader, peer, address):
    reader.api(pod("web"))

    reader.hear(peer, document("a", pod("web", address)))

    assert reader.addresses() == {"web": ()}


def test_node_cannot_take_an_address_from_a_pod_of_another_node(reader):
    reader.api(pod("web", ONE))
    reader.api(pod("other"))

    reader.hear(B, document("a", pod("web", ONE)))
    reader.hear(B, document("a", pod("other", ONE)))

    assert reader.addresses() == {"web": (ONE,), "other": ()}


def test_address_counts_once_the_ring_and_the_peer_of_the_node_are_known(reader):
    reader.node("a")
    reader.api(pod("web"))
    reader.mesh(A, pod("web", ONE, AT_B))

    reader.node("a", peer=str(A))
    first = reader.addresses()
    reader.directory.learn_ring(RingView(RING.universe, (OwnedBlock(RING.universe, A),)))

    assert (first, reader.addresses()) == ({"web": (ONE,)}, {"web": (ONE, AT_B)})


def test_pod_loses_its_address_at_the_del_although_its_status_has_it(reader):
    reader.api(pod("web", ONE))
    reader.mesh(A, pod("web", ONE))

    reader.mesh(A)
    reader.api(pod("web", ONE))

    assert reader.addresses() == {"web": ()}


def test_reused_address_belongs_to_the_new_pod_alone(reader):
    """The reader has never seen a document with the old pod."""
    reader.api(pod("old", ONE))
    reader.api(pod("new"))

    reader.mesh(A, pod("new", ONE), retired=[pod("old", ONE)])

    assert reader.addresses() == {"old": (), "new": (ONE,)}


def test_old_document_takes_no_address_from_a_newer_pod(reader):
    """The node has published nothing while network policies were turned off."""
    reader.api(pod("new", ONE))
    reader.api(pod("moved", TWO))

    reader.mesh(A, pod("deleted", ONE), pod("moved", ONE))

    assert reader.addresses() == {"new": (ONE,), "moved": (TWO,)}


def test_new_sandbox_has_its_address_before_the_status_changes(reader):
    reader.api(pod("web", ONE))
    reader.mesh(A, pod("web", ONE))

    reader.mesh(A, pod("web", TWO))
    second = reader.addresses()
    reader.mesh(A, pod("web", ONE))

    assert (second, reader.addresses()) == ({"web": (TWO,)}, {"web": (ONE,)})


def test_status_wins_over_a_document_that_stays_behind(reader):
    reader.api(pod("web"))
    reader.mesh(A, pod("web", ONE))

    reader.api(pod("web", TWO))

    assert reader.addresses() == {"web": (TWO,)}


def test_next_pod_with_the_name_inherits_no_loss(reader):
    reader.api(pod("web", ONE, uid="1"))
    reader.mesh(A, pod("web", ONE))
    reader.mesh(A)

    reader.api(pod("web", ONE, uid="2"))

    assert reader.addresses() == {"web": (ONE,)}


@pytest.mark.parametrize(
    "payload",
    [None, b"text", zlib.compress(pb.NodePods(node="a", is_partial=True).SerializeToString())],
    ids=["removed", "unreadable", "partial"],
)
def test_status_stays_when_a_document_says_nothing(reader, payload):
    reader.api(pod("web", ONE))
    reader.mesh(A, pod("web", ONE))

    reader.hear(A, payload) if payload else reader.directory.lose(A)

    assert reader.addresses() == {"web": (ONE,)}


@pytest.mark.parametrize("order", [1, -1])
def test_pod_that_no_document_has_listed_loses_its_address(reader, order):
    web = pod("web", ONE, uid="1")
    for step in [lambda: reader.api(web), lambda: reader.mesh(A, retired=[web])][::order]:
        step()
    assert reader.addresses() == {"web": ()}

    reader.mesh(A)
    reader.api(web)
    assert reader.addresses() == {"web": ()}

    reader.mesh(A, web)
    assert reader.addresses() == {"web": (ONE,)}


@pytest.mark.parametrize(
    ("peer", "running", "retired"),
    [
        (A, pod("web", ONE, uid="2"), pod("web", ONE, uid="1")),
        (A, pod("web", ONE), pod("old", ONE)),
        (A, pod("web", TWO), pod("web", ONE)),
        (B, pod("web", ONE), pod("web", ONE)),
        (A, pod("web", AT_B), pod("web", AT_B)),
    ],
    ids=["reused-name", "reused-address", "new-sandbox", "other-node", "foreign-address"],
)
def test_retired_pod_takes_no_address_from_a_running_one(reader, peer, running, retired):
    reader.api(running)

    reader.hear(peer, document("a", retired=[retired]))

    assert reader.addresses() == {"web": running.addresses}


def test_del_counts_once_the_ring_and_the_peer_of_the_node_are_known(reader):
    reader.node("a")
    reader.api(pod("web", ONE, AT_B))
    reader.mesh(A, retired=[pod("web", ONE, AT_B)])

    reader.node("a", peer=str(A))
    first = reader.addresses()
    reader.directory.learn_ring(RingView(RING.universe, (OwnedBlock(RING.universe, A),)))

    assert (first, reader.addresses()) == ({"web": (AT_B,)}, {"web": ()})


def test_huge_retired_pod_displaces_no_running_one(reader):
    """Tenants can write the uid of a static pod."""
    huge = pod("huge", TWO, uid=random.Random(1).randbytes(100_000).hex())
    reader.api(pod("web"))
    reader.api(pod("old", TWO))

    reader.mesh(A, pod("web", ONE), retired=[huge, pod("old", TWO)])

    assert reader.addresses() == {"web": (ONE,), "old": ()}


def test_new_pod_does_not_get_the_address_of_a_former_one_with_its_name(reader):
    reader.mesh(A, pod("web", ONE, uid="1"))

    reader.api(pod("web", uid="2"))

    assert reader.addresses() == {"web": ()}


def test_address_that_a_status_has_taken_does_not_return_to_an_old_document(reader):
    reader.api(pod("old"))
    reader.mesh(A, pod("old", ONE))

    reader.api(pod("new", ONE))
    assert reader.addresses() == {"old": (), "new": (ONE,)}
    reader.api(pod("new", ONE), is_deleted=True)
    assert reader.addresses() == {"old": ()}


@pytest.mark.parametrize("order", [1, -1])
def test_pod_of_a_dead_node_loses_an_address_that_another_node_has_taken_over(reader, order):
    guest = replace(pod("guest", ONE), node="b")
    reader.directory.learn_ring(RingView(RING.universe, (OwnedBlock(RING.universe, B),)))
    reader.mesh(B, guest)

    for each in (pod("admin", ONE), guest)[::order]:
        reader.api(each)
    assert reader.addresses() == {"admin": (), "guest": (ONE,)}

    reader.api(guest, is_deleted=True)
    reader.api(pod("admin", ONE, app="other"))
    assert reader.addresses() == {"admin": ()}


def test_pod_of_a_dead_node_loses_an_address_that_this_node_has_taken_over(reader):
    guest = replace(pod("guest"), node="n1")
    reader.api(pod("admin", ONE))
    reader.api(guest)

    reader.add(AttachmentKey("weave", "c1", "eth0"), guest, ONE)

    assert reader.addresses() == {"admin": (), "guest": (ONE,)}
