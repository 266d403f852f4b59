"""The recorded stores of all releases open whole."""

import asyncio
from pathlib import Path

import pytest

from tests.formats.recorded import NEWEST, OLDEST, each_sample, raw
from weave.router.v1.format1_pb2 import Format1
from weave_gossip.state import stored as gossip
from weave_gossip.state.machine import Machine
from weave_ipam.codec import store as ipam
from weave_ipam.core.values import records
from weave_model.errors import DomainError
from weave_npc.pods import admitted as npc
from weave_router.node import records as router
from weave_runtime.store import Format, StoreError, open_store, unreadable
from weave_runtime.testing.store import FakeStore

SERVICES = {"router": router, "ipam": ipam, "gossip": gossip}


def texts(addresses):
    return sorted(str(each).partition("/")[0] for each in addresses)


@each_sample()
@pytest.mark.parametrize("service", SERVICES)
async def test_migration_is_repeatable_and_keeps_each_value(
    sample, service, opened, store_url, tmp_path
):
    before = raw(sample["node"][service])
    del before["\x01format"]
    store = await opened(SERVICES[service], sample["node"][service])
    after = await store.load()
    await SERVICES[service].prepare(store, tmp_path)
    await store.commit({})
    await store.close()

    assert {key: after.get(f"format-1/{key}", after.get(key)) for key in before} == before
    assert sample is OLDEST or after == before
    assert unreadable.files(tmp_path) == []
    # As a former release opens it.
    async with await open_store(store_url, tmp_path, owner="sample", own_format=Format()) as old:
        assert (old.found, await old.load()) == (Format(2, 1), after)


async def test_migration_is_one_write(tmp_path):
    store = FakeStore(raw(OLDEST["node"]["router"]))

    await router.prepare(store, tmp_path)

    assert (store.backend.writes, store.backend.lasting_writes) == (1, 1)


@each_sample()
async def test_router(sample, opened):
    node = sample["node"]

    found, facts = await router.Records(await opened(router, node["router"])).load()

    pods = [each.attachment for each in found]
    assert {pod.workload.name: texts(pod.addresses) for pod in pods} == node["pods"]
    assert all(pod.generation and pod.netns_path for pod in pods)
    for record in found:
        assert (record.phase.name, record.mtu > 1280) == ("ACTIVE", True)
        assert {str(route.destination) for route in record.routes} == {"0.0.0.0/0", "::/0"}
    assert (facts.hidden, facts.name.hex(), len(facts.overlay)) == (True, node["gossip"]["name"], 2)
    assert "10.99.0.1" in texts(facts.underlay)


async def test_router_with_records_of_both_formats(opened):
    old = OLDEST["node"]["router"]
    migrated = router.format1.changes(raw(old))
    stale, living = (key for key in old if key.startswith("attachment/"))
    later = {"attachment/later": migrated[stale].hex(), "node": NEWEST["node"]["router"]["node"]}

    entries = await (await opened(router, old | later)).load()

    kept = {f"format-1/{key}": old[key] for key in (stale, living)}
    assert entries == raw(later | kept) | {living: migrated[living]}


async def test_bytes_of_an_address_that_are_also_an_address_in_text(opened):
    value = Format1.NodeRecord(underlay_addresses=[b"1::1"]).SerializeToString()

    _, facts = await router.Records(await opened(router, {"node": value.hex()})).load()

    assert texts(facts.underlay) == ["49.58.58.49"]


@each_sample()
async def test_ipam(sample, opened):
    state = ipam.state_of(await (await opened(ipam, sample["node"]["ipam"])).load(), "sample")

    found = {each.workload.name: texts(each.addresses) for each in state.allocations.values()}
    assert found.items() >= sample["node"]["pods"].items()
    assert [bool(each.blocks) for each in state.documents.values()] == [True, True]


@each_sample()
async def test_gossip(sample, opened):
    entries = sample["node"]["gossip"]

    loaded = await gossip.load_state(await opened(gossip, entries), None)

    assert loaded.name.hex() == entries["name"]
    assert loaded.incarnation == int(entries["incarnation"], 16) + 1
    assert loaded.is_key_new == (sample is OLDEST)
    kinds = "own/" if sample is OLDEST else ("own/", "seen/")
    assert len(loaded.documents) == sum(key.startswith(kinds) for key in entries)
    assert [*loaded.targets, *map(str, loaded.former_peers)] == ["10.99.0.2:6783"]


@each_sample("npc")
async def test_npc(sample, opened):
    [(name, value)] = (await (await opened(npc, sample["npc"])).load()).items()

    assert npc.entry_name(npc.key_of(name)) == name
    assert npc.encode(npc.decode(value), npc.boot_of(value)) == value


async def test_router_writes_the_newest_sample():
    recorded, store = FakeStore(raw(NEWEST["node"]["router"])), FakeStore()
    found, facts = await router.Records(recorded).load()
    again = router.Records(store)
    writer = asyncio.create_task(again.run())

    again.put_facts(facts)
    for record in found:
        again.put(record)
    await again.written()
    writer.cancel()

    assert await store.load() == await recorded.load()


@pytest.mark.parametrize("entries", [NEWEST["node"]["ipam"], *NEWEST["history"]["stores"]])
def test_ipam_writes_the_newest_sample(entries):
    state = ipam.state_of(raw(entries), "sample")

    written = ipam.entries_of(
        [
            records.NameRecord(state.name),
            records.CounterRecord(state.generation),
            *[records.BoundRecord()] * state.is_bound,
            records.EndedOrderRecord(tuple(state.ended)),
            *map(records.DocumentRecord, state.documents.values()),
            *map(records.AllocationRecord, state.allocations.values()),
            *(records.QuarantineRecord(*each) for each in state.quarantine.items()),
            *(records.AcceptorRecord(*each) for each in state.acceptors.items()),
            *(records.GenesisRecord(*each) for each in state.geneses.items()),
            *(records.EndedRecord(*each) for each in state.ended.items()),
        ]
    )

    others = {key.partition("/")[0] for key, _ in raw(entries).items() - written.items()}
    assert others <= {"\x01format", "boot", "seen"}


async def test_gossip_writes_the_newest_sample():
    entries, store = raw(NEWEST["node"]["gossip"]), FakeStore()
    loaded = await gossip.load_state(FakeStore(dict(entries)), None)
    seen = gossip.SeenDocuments(store, loaded.name)

    for document in loaded.documents:
        seen.changed(document)
    await seen.flush()
    written = {
        *(await store.load()).items(),
        *(gossip.own_document_entry(d) for d in loaded.documents if d.id.writer == loaded.name),
        gossip.incarnation_entry(loaded.incarnation - 1),
        gossip.targets_entry(loaded.targets),
        ("machine", Machine.parse(entries["machine"]).to_bytes()),
    }

    assert {key for key, _ in entries.items() - written} == {"\x01format", "name", "key"}


@pytest.mark.parametrize(
    ("module", "key"),
    [
        (router, "node"),
        (router, "attachment/weave/c1/eth0"),
        (ipam, "seen/4/02:00:00:00:00:02"),
        (gossip, "own/ring\x004"),
        (gossip, "key"),
        (gossip, "machine"),
        (npc, "weave/c1/eth0"),
    ],
)
async def test_unreadable_record_is_kept_and_logged(module, key, opened, tmp_path, caplog):
    store = await opened(module, {key: "ff"})
    await store.commit({key: b"\xfe"})
    await module.prepare(store, tmp_path)

    assert await store.load() == {}
    assert contents(unreadable.files(tmp_path)) == {b"\xff", b"\xfe"}
    assert [each.key for each in caplog.records if each.levelname == "WARNING"] == [key, key]


async def test_ipam_keeps_an_unreadable_allocation_and_refuses_to_start(opened):
    """Its address may be in use, also without an attachment of the router."""
    key = "allocation/weave/c1/eth0"

    entries = await (await opened(ipam, {key: "ff"})).load()

    assert entries == {key: b"\xff"}
    with pytest.raises(DomainError, match=key):
        ipam.state_of(entries, "state.db")


def contents(files):
    return {Path(each).read_bytes() for each in files}


async def test_unreadable_record_stays_in_the_store_without_a_copy(tmp_path):
    (tmp_path / "unreadable").touch()
    store = FakeStore({"node": b"\xff"})

    with pytest.raises(StoreError, match="'node' cannot be read"):
        await router.prepare(store, tmp_path)

    assert await store.load() == {"node": b"\xff"}
