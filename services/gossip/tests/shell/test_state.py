"""The state that a peer keeps over restarts."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping

import pytest

from services.gossip.tests.shell.sides import peer_name
from weave_gossip.codec.frames import encode_document
from weave_gossip.core.documents import LAST_LIFE, Document, DocumentId
from weave_gossip.state.machine import Machine
from weave_gossip.state.stored import (
    SEEN_DELAY_S,
    SEEN_PERIOD_BYTES,
    SEEN_PERIOD_S,
    SeenDocuments,
    incarnation_entry,
    load_state,
    own_document_entry,
    seen_document_key,
    targets_entry,
)
from weave_model.errors import StartError
from weave_runtime.store import Store
from weave_runtime.testing.store import FakeStore
from weave_runtime.testing.waiting import in_virtual_time

MINE = Document(DocumentId("ring", peer_name(1), "4"), 3, 1, b"mine")
THEIRS = Document(DocumentId("ring", peer_name(2), "4"), 9, 1, b"theirs")


def seen_document_entry(document: Document) -> tuple[str, bytes]:
    """The entry that a peer stores for another peer's document."""
    return seen_document_key(document.id), encode_document(document)


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with FakeStore() as store:
        yield store


async def test_first_start_gives_a_random_name_and_incarnation_one(store: Store) -> None:
    first = await load_state(store, None)

    assert first.incarnation == 1
    assert first.name[0] & 0x03 == 0x02


async def test_documents_after_a_loss_of_state_are_newer_than_before(store: Store) -> None:
    await store.commit({})

    first = await load_state(store, None, now_s=1_800_000_000)
    second = await load_state(store, None, now_s=1_900_000_000)

    assert (first.incarnation, second.incarnation) == (1_800_000_001, 1_800_000_002)


async def test_incarnation_is_stored_before_it_is_used(store: Store) -> None:
    first = await load_state(store, None)

    second, third = await load_state(store, None), await load_state(store, None)

    assert first.name == second.name == third.name
    assert (second.incarnation, third.incarnation) == (2, 3)


async def test_lost_state_gets_its_name_from_the_kernel(store: Store) -> None:
    first = await load_state(store, None, peer_name(7))
    second = await load_state(store, None, peer_name(8))

    assert (first.name, second.name) == (peer_name(7), peer_name(7))


async def test_stored_incarnation_counts_at_the_next_start(store: Store) -> None:
    """After a loss of state the mesh has a higher incarnation than the peer itself."""
    await load_state(store, None)
    await store.commit(dict([incarnation_entry(41)]))

    assert (await load_state(store, None)).incarnation == 42


async def test_state_restores_documents_and_targets(store: Store) -> None:
    await load_state(store, peer_name(1))
    entries = [own_document_entry(MINE), seen_document_entry(THEIRS), targets_entry(("a:1",))]
    await store.commit(dict(entries))

    loaded = await load_state(store, None)

    assert set(loaded.documents) == {MINE, THEIRS}
    assert loaded.targets == ("a:1",)


async def test_state_drops_own_documents_after_a_change_of_name(store: Store) -> None:
    await load_state(store, peer_name(1))
    await store.commit(dict([own_document_entry(MINE), seen_document_entry(THEIRS)]))

    loaded = await load_state(store, peer_name(7))
    again = await load_state(store, None)

    assert loaded.former_name == peer_name(1)
    assert loaded.documents == again.documents == (THEIRS,)
    assert again.name == peer_name(7)
    assert again.former_name is None


@pytest.mark.parametrize(
    "entry",
    [
        {"name": b"short"},
        {"targets": b"{"},
        {"own/ring\x004": b"\xff"},
        {"seen/ring\x00020000000002\x004": b"\xff"},
    ],
    ids=["name", "targets", "own document", "document of another"],
)
async def test_state_is_not_changed_when_entries_are_unreadable(
    store: Store, entry: dict[str, bytes]
) -> None:
    await load_state(store, peer_name(1))
    await store.commit(entry)
    before = await store.load()

    with pytest.raises(StartError, match="cannot read"):
        await load_state(store, None)

    assert await store.load() == before


@in_virtual_time
async def test_documents_of_others_are_stored_soon_and_then_once_per_period() -> None:
    held = []
    async with FakeStore() as store:
        seen = SeenDocuments(store, peer_name(1))
        writer = asyncio.create_task(seen.run())

        seen.changed(THEIRS)
        for wait_s in (2 * SEEN_DELAY_S, SEEN_PERIOD_S / 2, SEEN_PERIOD_S):
            await asyncio.sleep(wait_s)
            held.append(seen_document_key(THEIRS.id) in await store.load())
            seen.removed(THEIRS.id)
        writer.cancel()

    assert held == [True, True, False]


@in_virtual_time
async def test_large_documents_that_change_often_do_not_wear_out_the_disk() -> None:
    written = 0

    class CountingStore(FakeStore):
        async def commit(
            self, batch: Mapping[str, bytes | None], *, until_boot: bool = False
        ) -> None:
            nonlocal written
            written += sum(len(value or b"") for value in batch.values())
            await super().commit(batch, until_boot=until_boot)

    async with CountingStore() as store:
        seen = SeenDocuments(store, peer_name(1))
        writer = asyncio.create_task(seen.run())
        for version in range(1, 101):
            for number in range(2, 12):
                document_id = DocumentId("ring", peer_name(number), "")
                seen.changed(Document(document_id, 1, version, bytes(1 << 18)))
            await asyncio.sleep(1)
        in_time = written
        await seen.flush()
        writer.cancel()

        assert in_time <= 100 / SEEN_PERIOD_S * 1.5 * SEEN_PERIOD_BYTES
        loaded = await load_state(store, peer_name(1))
        assert [document.version for document in loaded.documents] == [100] * 10


async def test_incarnation_stays_when_it_is_the_greatest_that_peers_accept(store: Store) -> None:
    await load_state(store, peer_name(1))
    await store.commit(dict([incarnation_entry(LAST_LIFE)]))

    assert (await load_state(store, None)).incarnation == LAST_LIFE


async def test_key_is_replaced_with_the_name(store: Store) -> None:
    first = await load_state(store, peer_name(1))
    second = await load_state(store, None)
    renamed = await load_state(store, peer_name(2))

    assert first.is_key_new
    assert (second.key, second.is_key_new) == (first.key, False)
    assert renamed.is_key_new
    assert renamed.key != first.key
    assert first.key.hex() not in repr(first)


HERE, THERE = Machine("id1", ("aa",)), Machine("id2", ("bb",))


async def test_copied_state_gets_a_new_name(store: Store) -> None:
    original = await load_state(store, None, None, HERE)
    await store.commit(dict([own_document_entry(MINE), seen_document_entry(THEIRS)]))

    copy = await load_state(store, None, None, THERE)
    again = await load_state(store, None, None, THERE)

    assert copy.is_copied
    assert copy.former_name == original.name != copy.name
    assert copy.key != original.key
    assert copy.documents == (THEIRS,)
    assert (again.name, again.is_copied) == (copy.name, False)


async def test_machine_keeps_its_name_while_the_kernel_has_it(store: Store) -> None:
    """This happens if a machine gets a new id while pods run."""
    first = await load_state(store, peer_name(7), None, HERE)

    second = await load_state(store, None, peer_name(7), THERE)

    assert (second.name, second.key, second.former_name) == (first.name, first.key, None)


async def test_foreign_state_does_not_rename_a_running_data_path(store: Store) -> None:
    await load_state(store, peer_name(2), None, HERE)

    started = await load_state(store, None, peer_name(3), HERE)

    assert (started.name, started.is_copied) == (peer_name(3), True)
