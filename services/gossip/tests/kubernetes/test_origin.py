"""A machine without pods recognises the state of another cluster or Node."""

import asyncio
import json

import pytest

from weave_gossip.config import Config
from weave_gossip.kubernetes import origin
from weave_gossip.kubernetes.configmap import ConfigMapCoordination
from weave_gossip.kubernetes.identity import NAMESPACE, Identity
from weave_gossip.state import stored as state
from weave_gossip.state.machine import Machine
from weave_kubernetes.survey import NODES, prefixes
from weave_kubernetes.testing.api_server import node
from weave_model.errors import StartError
from weave_runtime.store import open_store
from weave_runtime.testing.waiting import eventually

NAME = bytes([2, 0, 0, 0, 0, 1])
HERE = Machine("", ("aa",), "n1", "uid-n1")
STORED = {
    "name": NAME,
    "key": b"k" * 32,
    "machine": HERE.to_bytes(),
    "cluster-uid": b"ours",
    "kubernetes": json.dumps([["n1", "uid-n1"], ["n2", "uid-n2"]]).encode(),
}
OF_A_RELEASE = {"cluster-uid": None}
OTHER_ADAPTER = {"machine": Machine("", ("bb",), "n1", "uid-n1").to_bytes()}
OTHER_NODE = {"machine": Machine("", ("aa",), "n0", "uid-n0").to_bytes()}


@pytest.fixture
async def store(tmp_path, monkeypatch):
    monkeypatch.setattr(origin, "RETRY_S", 0.01)
    async with await open_store("", tmp_path / "state", owner="") as made:
        await made.commit(STORED)
        yield made


@pytest.fixture
def settle(server, store, tmp_path):
    (account := tmp_path / "mounted").mkdir()

    def run(has_pods=lambda: False, ca="one", **options):
        (account / "ca.crt").write_text(ca)
        config = Config(kube_node="n1", state_dir=tmp_path / "state", **options)
        judge = origin.Origin(
            server.client(), store, config, HERE, has_pods=has_pods, account_dir=account
        )
        return judge.settle()

    return run


async def cluster(server, uid="ours", n1="uid-n1", n2="uid-n2"):
    await server.put(NAMESPACE, {"metadata": {"name": "kube-system", "uid": uid}})
    for name, node_uid in (("n1", n1), ("n2", n2)):
        await server.put(f"{NODES}/{name}", node(name, uid=node_uid))


async def is_new(store):
    return (await store.load())["name"] != NAME


@pytest.mark.parametrize(
    ("changes", "present", "expected"),
    [
        ({}, {}, False),
        ({}, {"uid": "other", "n1": "x", "n2": "y"}, True),
        # The Node was registered again, and perhaps all others were replaced.
        ({}, {"n1": "x", "n2": "y"}, False),
        (OF_A_RELEASE, {"n1": "x"}, False),
        (OF_A_RELEASE, {"n1": "x", "n2": "y"}, True),
        (OTHER_NODE, {}, True),
        (OTHER_ADAPTER, {}, False),
        (OTHER_ADAPTER, {"n1": "x"}, True),
    ],
)
async def test_idle_machine_is_a_new_peer_only_with_foreign_state(
    server, store, settle, changes, present, expected
):
    await store.commit(changes)
    await cluster(server, **present)

    assert await settle()

    assert await is_new(store) is expected


async def test_former_state_is_kept_whole_and_only_there(server, store, settle, tmp_path):
    await cluster(server, "other")

    await settle()

    assert (await store.load()).keys() == {"name", origin.CA_KEY}
    folder = tmp_path / "state" / f"former-{NAME.hex()}"
    async with await open_store("", folder, owner="", own_format=state.STATE_FORMAT) as kept:
        assert await kept.load() == STORED


@pytest.mark.parametrize("changes", [OTHER_NODE, OTHER_ADAPTER, OF_A_RELEASE])
async def test_machine_with_pods_of_this_cluster_stays_itself(server, store, settle, changes):
    await store.commit(changes)
    await cluster(server, n1="x", n2="y")

    assert not await settle(lambda: True)

    assert not await is_new(store)


async def test_start_waits_for_the_end_of_the_pods_of_another_cluster(
    server, store, settle, caplog
):
    await cluster(server, "other", n1="x")
    pods = ["old"]
    start = asyncio.create_task(settle(lambda: bool(pods)))
    await eventually(lambda: "still run" in caplog.text)
    assert not await is_new(store)

    pods.clear()
    await start

    assert await is_new(store)


async def test_start_waits_for_the_api_server_only_with_another_ca(server, store, settle, caplog):
    await cluster(server)
    await settle()
    await cluster(server, "other")
    server.is_away = True
    await settle()
    await settle(lambda: True, ca="two")
    assert not await is_new(store)

    start = asyncio.create_task(settle(ca="two"))
    await eventually(lambda: "waiting to learn" in caplog.text)
    server.is_away = False
    await start

    assert await is_new(store)


async def test_late_answer_of_another_cluster_is_not_stored(server, store):
    await cluster(server, "other")

    with pytest.raises(StartError, match="belongs to another cluster"):
        await Identity(server.client(), store).start(30)

    assert (await store.load())["cluster-uid"] == b"ours"


@pytest.mark.parametrize(("n1", "expected"), [("uid-n1", False), ("registered-again", True)])
async def test_record_of_another_range_counts_only_against_a_new_node(
    server, store, settle, monkeypatch, n1, expected
):
    monkeypatch.setattr(origin, "used_ranges", lambda _: prefixes("10.42.0.0/16"))
    await cluster(server, n1=n1)
    book = ConfigMapCoordination(server.client(), "kube-system", "weave-net")
    await book.compare_and_swap("ranges", 0, b"10.244.0.0/16")

    await settle(range_from_cluster=True, coordination="configmap:kube-system/weave-net")

    assert await is_new(store) is expected
