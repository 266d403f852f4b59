"""A peer with thousands of documents to fetch, or many targets."""

import pytest

from services.gossip.tests.core.meshes import formed, invented
from weave_gossip.core.effects import Send
from weave_gossip.core.messages import Announce, Documents, Want
from weave_gossip.core.status import ConnectionState


def test_documents_are_requested_again_only_after_the_answers_have_stopped() -> None:
    node, first, second = formed(3).nodes
    mesh, start = node.mesh, node.now
    links = [mesh._links.to(each.name).id for each in (first, second)]
    documents = tuple(invented(number) for number in range(1, 1001))
    for link in links:
        mesh.receive(link, Announce(tuple(each.stamp for each in documents)), start)

    def requested(seconds: float) -> int:
        mesh.tick(start + seconds)
        sent = (each.message for each in mesh.take_effects() if isinstance(each, Send))
        return sum(len(each.ids) for each in sent if isinstance(each, Want))

    assert requested(0.2) == 1000
    mesh.receive(links[0], first.signed(Documents(documents[:900], reply=True)), start + 0.5)

    assert requested(1.3) == 0
    assert requested(2.4) + requested(3.5) == 100


@pytest.mark.slow
def test_targets_that_need_no_link_are_not_shown_as_connecting() -> None:
    cluster = formed(36, seeds=36)
    cluster.run(20)

    states = {each.state for each in cluster.nodes[0].mesh.queries.connections()}

    assert ConnectionState.CONNECTING not in states
