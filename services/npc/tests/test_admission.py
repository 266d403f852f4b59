"""Interfaces and their policies in the order in which events really come."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from services.npc.tests.core.clusters import as_flow
from services.npc.tests.core.interpreter import carry_out, empty, passes
from weave_model.attachment import AttachmentKey, ContainerId
from weave_model.prefix import Prefix
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.facts import Pod, PodKey
from weave_npc.core.policies.network_policy import parse_network_policy
from weave_npc.pods.admission import Admission
from weave_runtime.store import Store, open_store

NODE = "n1"
KEY, OTHER_KEY = (AttachmentKey("weave", ContainerId(name), "eth0") for name in ("c1", "c2"))
POD = Pod(PodKey("shop", "db"), {"app": "db"}, node=NODE, uid="u1")
ADDRESS = Prefix.parse("10.1.0.1")
CLOSED = {
    "metadata": {"namespace": "shop", "name": "closed"},
    "spec": {"podSelector": {"matchLabels": {"app": "db"}}},
}


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[Store]:
    async with await open_store("", tmp_path, owner="npc") as made:
        yield made


def start(store: Store, boot: str = "first", enforcement: Enforcement | None = None) -> Admission:
    """A service that knows the pod, as after each start."""
    made = Admission(enforcement or Enforcement(), store, NODE, boot)
    made.put_pod(POD)
    return made


async def test_interface_that_is_retired_before_the_store_is_read_does_not_come_back(
    store: Store,
) -> None:
    """Until all pods are known, the store is not read. Pods can end in this time."""
    before = start(store)
    before.admit(KEY, POD, (ADDRESS,))
    await before.keep(KEY)

    after = start(store)
    loading = asyncio.create_task(after.load())
    await asyncio.sleep(0)
    after.retire(KEY)
    await after.keep(KEY)
    await loading

    assert len(after) == 0
    assert not await store.load()


async def test_interfaces_of_an_earlier_boot_are_forgotten(store: Store) -> None:
    """A power cut may lose the last removals. Then no DEL comes any more."""
    before = start(store)
    before.admit(KEY, POD, (ADDRESS,))
    await before.keep(KEY)
    same_boot, next_boot = start(store), start(store, boot="second")

    await same_boot.load()
    assert len(same_boot) == 1
    await next_boot.load()

    assert len(next_boot) == 0
    assert not await store.load()


async def test_old_pod_keeps_its_policies_when_a_new_one_replaces_its_object(store: Store) -> None:
    """After a gap in the watch, the list has only the new object."""
    enforcement = Enforcement()
    enforcement.put_policy(parse_network_policy(CLOSED).policy)
    admission = start(store, enforcement=enforcement)
    admission.admit(KEY, POD, (ADDRESS,))

    admission.put_pod(replace(POD, labels={"app": "web"}, node="n2", uid="u2"))
    table = carry_out(empty(), enforcement.take_change())
    is_closed = not passes(table, as_flow("192.0.2.7", "10.1.0.1", "TCP", 80))
    admission.retire(KEY)

    assert is_closed
    assert carry_out(table, enforcement.take_change()) == empty()


def test_new_pod_gets_its_own_policies_at_an_address_that_was_never_released(store: Store) -> None:
    """An operator can release a leaked address. Then no DEL comes for the old interface."""
    enforcement, flow = Enforcement(), as_flow("192.0.2.7", "10.1.0.1", "TCP", 80)
    enforcement.put_policy(parse_network_policy(CLOSED).policy)
    admission = start(store, enforcement=enforcement)
    new = Pod(PodKey("shop", "web"), {"app": "web"}, node=NODE, uid="u2")
    admission.put_pod(new)
    admission.admit(KEY, POD, (ADDRESS,))
    table = carry_out(empty(), enforcement.take_change())
    was_closed = not passes(table, flow)

    admission.admit(OTHER_KEY, new, (ADDRESS,))
    # The next change of the old pod must not bring its policies back.
    admission.put_pod(replace(POD, labels={"app": "db", "tier": "data"}))
    table = carry_out(table, enforcement.take_change())

    assert was_closed
    assert passes(table, flow)
    assert table == enforcement.table()


def test_stand_in_ends_with_its_interface(store: Store) -> None:
    """Its pod can be gone before the API server is back."""
    enforcement = Enforcement()
    admission = start(store, enforcement=enforcement)
    stand_in = admission.stand_in(PodKey("shop", "new"), isolated=True)
    admission.admit(KEY, stand_in, (ADDRESS,))

    admission.retire(KEY)

    assert enforcement.world.pods.keys() == {POD.key}


def test_all_interfaces_of_a_pod_keep_their_policies_when_its_object_goes(store: Store) -> None:
    enforcement, second = Enforcement(), Prefix.parse("10.1.0.2")
    enforcement.put_policy(parse_network_policy(CLOSED).policy)
    admission = start(store, enforcement=enforcement)
    admission.admit(KEY, POD, (ADDRESS,))
    admission.admit(OTHER_KEY, POD, (second,))

    admission.remove_pod(POD.key)
    both = carry_out(empty(), enforcement.take_change())
    admission.retire(KEY)
    one = carry_out(both, enforcement.take_change())

    flows = [as_flow("192.0.2.7", address, "TCP", 80) for address in ("10.1.0.1", "10.1.0.2")]
    assert [passes(both, flow) for flow in flows] == [False, False]
    assert [passes(one, flow) for flow in flows] == [True, False]
    # It is not a peer of other pods any more.
    assert not enforcement.world.pods_at(second)


@pytest.mark.parametrize("seed", range(40))
async def test_only_present_interfaces_have_policies_after_events_in_any_order(
    store: Store, seed: int
) -> None:
    rng, enforcement = Random(seed), Enforcement()
    enforcement.put_policy(parse_network_policy(CLOSED).policy)
    admission, table = start(store, enforcement=enforcement), empty()
    await admission.load()
    present: dict[AttachmentKey, Prefix] = {}
    for number in range(100):
        name = PodKey("shop", rng.choice("abc"))
        pod = enforcement.world.pods.get(name)
        match rng.choice(["object", "no object", "start", "start", "end", "transaction"]):
            case "object":
                uid = pod.uid if pod and rng.random() < 0.5 else str(number)
                admission.put_pod(Pod(name, {"app": rng.choice(["db", "web"])}, node=NODE, uid=uid))
            case "no object" if pod:
                admission.remove_pod(name)
            case "start":
                key = AttachmentKey("weave", ContainerId(f"c{number}"), "eth0")
                address = Prefix.parse(f"10.1.0.{rng.randint(1, 5)}")
                started = pod or admission.stand_in(name, isolated=rng.random() < 0.5)
                for replaced in admission.admit(key, started, (address,)):
                    assert present.pop(replaced) == address
                present[key] = address
            case "end" if present:
                key = rng.choice(list(present))
                admission.retire(key)
                del present[key]
            case _:
                table = carry_out(table, enforcement.take_change())
                assert table == enforcement.table()
                assert enforcement.local == set(present.values())

    for key in present:
        admission.retire(key)
    for name in list(enforcement.world.pods):
        admission.remove_pod(name)
    assert carry_out(table, enforcement.take_change()) == empty()
    assert not enforcement.world.pods


def test_pod_does_not_follow_the_object_of_another_pod_with_its_uid(store: Store) -> None:
    """A tenant can write the annotation from which the uid of a static pod is read."""
    enforcement, flow = Enforcement(), as_flow("192.0.2.7", "10.1.0.1", "TCP", 80)
    enforcement.put_policy(parse_network_policy(CLOSED).policy)
    admission = start(store, enforcement=enforcement)
    admission.admit(KEY, POD, (ADDRESS,))

    admission.put_pod(Pod(PodKey("tenant", "thief"), {}, node=NODE, uid=POD.uid))
    during = carry_out(empty(), enforcement.take_change())
    admission.remove_pod(PodKey("tenant", "thief"))
    after = carry_out(during, enforcement.take_change())

    assert (passes(during, flow), passes(after, flow)) == (False, False)


async def test_policies_apply_to_pods_that_started_without_npc(store: Store) -> None:
    """Policies were turned on later, or the store is lost."""
    enforcement, flow = Enforcement(), as_flow("192.0.2.7", "10.1.0.1", "TCP", 80)
    enforcement.put_policy(parse_network_policy(CLOSED).policy)
    admission = start(store, enforcement=enforcement)
    running = replace(POD, addresses=(ADDRESS,))
    admission.put_pod(running)

    await admission.load()
    table = carry_out(empty(), enforcement.take_change())
    is_closed = not passes(table, flow)
    # The sandbox is replaced, and the removal names an interface that this service never saw.
    admission.retire(OTHER_KEY)
    admission.admit(KEY, running, (Prefix.parse("10.1.0.2"),))
    table = carry_out(table, enforcement.take_change())
    local = enforcement.local
    admission.retire(KEY)
    # The object tells the former address for a while.
    admission.put_pod(replace(running, labels={"app": "db", "tier": "data"}))
    admission.remove_pod(POD.key)

    assert is_closed
    assert local == {Prefix.parse("10.1.0.2")}
    assert carry_out(table, enforcement.take_change()) == empty()


async def test_pod_that_gets_its_address_later_is_found_too(store: Store) -> None:
    """The API server learns the address of a new pod when its first image is there."""
    enforcement = Enforcement()
    admission = start(store, enforcement=enforcement)
    await admission.load()

    admission.put_pod(replace(POD, addresses=(ADDRESS,)))
    enforcement.take_change()
    found = enforcement.local
    admission.remove_pod(POD.key)
    enforcement.take_change()

    assert found == {ADDRESS}
    assert not enforcement.local


def test_pod_follows_its_object_after_late_events_of_its_predecessor(store: Store) -> None:
    """npc asks the API server for a pod that starts before its events have come."""
    enforcement, flow = Enforcement(), as_flow("192.0.2.7", "10.1.0.1", "TCP", 80)
    enforcement.put_policy(parse_network_policy(CLOSED).policy)
    admission, new = start(store, enforcement=enforcement), replace(POD, uid="u2")
    admission.put_pod(new)
    admission.admit(KEY, new, (ADDRESS,))

    admission.put_pod(POD)
    admission.remove_pod(POD.key)
    admission.put_pod(new)
    before = carry_out(empty(), enforcement.take_change())
    admission.put_pod(replace(new, labels={"app": "web"}))
    after = carry_out(before, enforcement.take_change())

    assert (passes(before, flow), passes(after, flow)) == (False, True)
