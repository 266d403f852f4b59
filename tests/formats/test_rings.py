"""Real ipam services continue from the recorded state after removals, a return and a leave."""

import contextlib
import tempfile
from pathlib import Path

import pytest

from tests.formats.recorded import NEWEST, OLDEST, each_sample, raw, restore
from weave.ipam.v1 import ipam_pb2, ring_pb2
from weave.ipam.v1.format1_pb2 import Format1
from weave_ipam.codec import fence_book, format1
from weave_ipam.codec.documents import decode_document, decode_ring
from weave_ipam.core.ring.limits import document_fault
from weave_ipam.testing.cluster import Cluster, numbered, seeded, small
from weave_model.prefix import Prefix


@contextlib.asynccontextmanager
async def continued(history, numbers, url="", damage=()):
    with tempfile.TemporaryDirectory(prefix="wipam-") as folder:
        async with Cluster(Path(folder), url) as made:
            for key, (revision, value) in history["values"].items():
                made.coordinated.table.put(key, (revision, bytes.fromhex(value)))
            for number in numbers:
                node = made.add(
                    number, ipalloc_init=seeded(1, 2, 3, 4), ipalloc_range=small("10.32.0.0/24")
                )
                entries = history["stores"][number - 1] | dict.fromkeys(damage, "ff")
                await restore(entries, url, node.config.state_dir, f"ipam:{node.name}")
                if number == 1:
                    node.attach({"kept": history["allocations"][0]["kept"][0]})
            for node in made.nodes:
                await node.start_gossip()
                await node.start_router()
                await node.start()
            yield made


def fence_of(made, number):
    _, value = made.coordinated.get(fence_book.key_of(numbered(number)))
    return fence_book.find(value, numbered(number))


@pytest.mark.slow
@each_sample()
async def test_owners_and_addresses_stay(sample, store_url):
    history = sample["history"]
    async with continued(history, (1, 2), store_url) as made:
        fence = fence_of(made, 2)
        for node, pods in zip(made.nodes, history["allocations"], strict=True):
            await node.until_ready()
            assert await node.allocations() == {name: tuple(each) for name, each in pods.items()}
            assert await node.ring() == history["ring"]
            assert not (await node.status()).unreadable_records
        used = [each for pods in history["allocations"] for [each] in pods.values()]
        used += [await node.address("new") for node in made.nodes]

        assert len(set(used)) == 5
        assert fence_of(made, 2) == fence


@pytest.mark.slow
async def test_peer_that_was_removed_in_format_1_learns_it():
    async with continued(OLDEST["history"], (1, 2, 3)) as made:
        first, _, removed = made.nodes

        address = Prefix.parse(await removed.address("new"))

        assert fence_of(made, 3)[:3] == (removed.name, 1, first.name)
        await first.ring_when(
            lambda ring: any(
                owner == str(removed.name) and Prefix.parse(block).contains(address)
                for block, owner in ring.items()
            )
        )


@pytest.mark.slow
async def test_peer_that_came_back_in_format_1_can_be_removed_again():
    """Format 1 has no record of a leave, so peer 4 must be removed, too. Peer 3 need not."""
    async with continued(OLDEST["history"], (1,)) as made:
        [first] = made.nodes
        await first.until_ready()

        back, left = (ipam_pb2.ReclaimRequest(peer=str(numbered(each))) for each in (2, 4))
        removal = first.stub.Reclaim(back, timeout=60)
        await first.ring_when(lambda ring: back.peer not in ring.values())
        await first.stub.Reclaim(left, timeout=60)
        await removal

        assert await first.ring() == {"10.32.0.0/24": str(first.name)}


def test_fence_of_format_1_counts_only_for_a_peer_that_is_not_back():
    history = OLDEST["history"]
    removals = format1.Removals.of(raw(history["stores"][0]))

    def counts(peer):
        _, value = history["values"][fence_book.key_of(peer)]
        return removals.fence(bytes.fromhex(value), peer, numbered(1)) is not None

    assert (counts(numbered(2)), counts(numbered(3))) == (False, True)


def test_open_grant_and_debts_of_format_1():
    entries = raw(OLDEST["history"]["stores"][0])
    old = ring_pb2.RingDocument.FromString(entries["ring/4"])
    old.ClearField("grants")
    given = old.blocks.pop()
    old.grants.add(prefix=given.prefix, generation=given.generation, to=numbered(2), epoch=7)
    debts = Format1.RingDocument(owed=[given.prefix.SerializeToString()], owed_to=numbered(2))
    entries["ring/4"] = old.SerializeToString() + debts.SerializeToString()

    own = decode_ring(format1.changes(entries)["ring/4"])
    at_a_peer = decode_document("ring", entries["ring/4"])

    assert document_fault(own.universe, own) is None
    assert [(each.epoch, each.number) for each in own.grants] == [(0, own.granted)]
    assert (own.claim, own.received, len(own.blocks)) == (None, (), len(old.blocks))
    assert (at_a_peer.blocks, at_a_peer.grants) == (own.blocks, ())


@pytest.mark.slow
async def test_pod_keeps_its_address_and_the_status_names_unreadable_records():
    history = NEWEST["history"]
    async with continued(history, (1,), damage=["ended-order"]) as made:
        [node] = made.nodes
        await node.until_ready()
        made.coordinated.table.put("ipam/returns", (99, b"\xff"))

        await node.status_when(lambda status: len(status.unreadable_records) == 2)

        assert await node.lookup("kept") == history["allocations"][0]["kept"]
        assert made.coordinated.get("ipam/returns") == (99, b"\xff")
