"""The views of watchers need no memory for what is gone."""

from __future__ import annotations

from contextlib import aclosing

from services.gossip.tests.shell.sides import peer_name
from weave_gossip.core.documents import Document, DocumentId
from weave_gossip.core.effects import DeliverUnicast
from weave_gossip.core.status import PeerView
from weave_gossip.driver.views import PEER_BURST, Views
from weave_runtime.rpc.watch import Upsert


def test_views_forget_topics_without_documents() -> None:
    views = Views()

    for number in range(100):
        document = Document(DocumentId(f"topic {number}", peer_name(1), ""), 1, 1, b"x")
        views.document_changed(document)
        views.document_removed(document.id)

    assert not views._documents


async def test_views_forget_topics_that_have_only_had_watchers() -> None:
    views = Views()
    views.complete()

    async with aclosing(views.watch("last")) as others:
        await anext(others)
        for number in range(100):
            async with aclosing(views.watch(f"topic {number}")) as events:
                await anext(events)
        async with aclosing(views.watch("last")) as events:
            await anext(events)
        assert [*views._documents] == ["last"]

    assert not views._documents


def test_link_to_a_former_address_of_a_peer_is_forgotten() -> None:
    for link, kept in (("10.0.0.1", ""), ("203.0.113.1", "203.0.113.1")):
        views, name = Views(is_protected=True), peer_name(1)
        views.linked(name, link)

        for last in (1, 2):
            addresses = (bytes((10, 0, 0, last)),)
            views.peer_changed(PeerView(name, "n1", False, True, 1, underlay_addresses=addresses))

        assert views.peers.items[name].link_address == kept


async def test_views_limit_the_messages_of_each_peer() -> None:
    views = Views()
    async with views.subscribed("questions") as inbox:
        for _ in range(1000):
            views.deliver(DeliverUnicast(peer_name(1), "questions", b"flood"), 0.0)
        views.deliver(DeliverUnicast(peer_name(2), "questions", b"question"), 0.0)

        received = [inbox.get_nowait() for _ in range(inbox.qsize())]

    assert len(received) <= PEER_BURST + 1
    assert received[-1].source == peer_name(2)


async def test_views_keep_a_topic_that_has_a_watcher() -> None:
    views = Views()
    views.complete()
    document = Document(DocumentId("ring", peer_name(1), ""), 1, 1, b"x")
    events = views.documents("ring").subscribe()
    for _ in range(2):  # the empty snapshot
        await anext(events)

    views.document_changed(document)
    views.document_removed(document.id)
    views.document_changed(document)

    assert await anext(events) == Upsert((peer_name(1), ""), document)
    await events.aclose()
