"""Interfaces and their policies in the order in which events really come."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from services.npc.tests.core.clusters import as_flow
from services.npc.tests.core.interpreter import carry_out, empty, passes
from services.npc.tests.directories import NODE, Scene
from weave_model.attachment import AttachmentKey, ContainerId
from weave_model.prefix import Prefix
from weave_npc.core.pods.own_pods import stand_in
from weave_npc.pods import admitted
from weave_npc.pods.admitted import StoredInterfaces
from weave_npc.pods.marks_file import MarksFile
from weave_policy.facts import Pod, PodKey
from weave_policy.network_policy import parse_network_policy
from weave_runtime.store import open_store

KEY, OTHER_KEY = (AttachmentKey("weave", ContainerId(name), "eth0") for name in ("c1", "c2"))
POD = Pod(PodKey("shop", "db"), {"app": "db"}, node=NODE, uid="u1")
ADDRESS, SECOND = Prefix.parse("10.1.0.1"), Prefix.parse("10.1.0.2")
RUNNING = replace(POD, addresses=(ADDRESS,))
CLOSED = {
    "metadata": {"namespace": "shop", "name": "closed"},
    "spec": {"podSelector": {"matchLabels": {"app": "db"}}},
}


class Host(Scene):
    """With a policy that closes the label of POD."""

    def __init__(self, marks=None):
        super().__init__(marks=marks)
        self.enforcement.put_policy(parse_network_policy(CLOSED).policy)
        self._table = empty()

    def table(self):
        self._table = carry_out(self._table, self.enforcement.take_change())
        assert self._table == self.enforcement.table()
        return self._table

    def is_open(self, address="10.1.0.1"):
        return passes(self.table(), as_flow("192.0.2.7", address, "TCP", 80))


@pytest.fixture
def host():
    return Host().start(POD)


@pytest.fixture
async def restart(tmp_path):
    """`await restart(pods)`: a new npc, after the former one has stored its state."""
    former = []
    async with await open_store("", tmp_path, owner="npc") as store:

        async def start(*pods):
            if former:
                former[0].save()
                await former[1].save()
            file = MarksFile(tmp_path)
            made = Host(file.marks)
            former[:] = file, StoredInterfaces(store, made.directory)
            await former[1].load()
            return made.start(*pods)

        start.store = store
        yield start


async def test_interfaces_of_an_earlier_boot_are_forgotten(restart, monkeypatch):
    """A power cut may lose the last removals. Then no DEL comes any more."""
    (await restart(POD)).add(KEY, POD, ADDRESS)
    assert (await restart(RUNNING)).addresses() == {"db": (ADDRESS,)}

    monkeypatch.setattr(admitted, "current_boot_id", lambda: "second")
    assert (await restart(RUNNING)).addresses() == {"db": ()}

    await restart(RUNNING)
    assert not await restart.store.load()


async def test_address_of_a_dead_pod_gets_no_labels_back_at_a_restart(restart):
    before = await restart(POD)
    before.add(KEY, POD, ADDRESS)
    before.directory.delete(KEY)

    after = await restart(RUNNING)

    assert after.addresses() == {"db": ()}
    assert after.directory.own.lost == {("shop", "db", "u1"): (ADDRESS,)}


async def test_pod_without_an_object_keeps_its_last_labels_and_not_its_first(restart):
    first = replace(POD, labels={"app": "web"})
    before = await restart(first)
    before.add(KEY, first, ADDRESS)
    before.api(POD)

    before.api(POD, is_deleted=True)

    assert not before.is_open()
    assert not (await restart()).is_open()


def test_old_pod_keeps_its_policies_when_a_new_one_replaces_its_object(host):
    """After a gap in the watch, the list has only the new object."""
    host.add(KEY, POD, ADDRESS)

    host.start(replace(POD, labels={"app": "web"}, uid="u2"))
    assert not host.is_open()

    host.directory.delete(KEY)
    host.start()
    assert host.table() == empty()


def test_new_pod_gets_its_own_policies_at_an_address_that_was_never_released(host):
    """An operator can release a leaked address. Then no DEL comes for the old interface."""
    new = Pod(PodKey("shop", "web"), {"app": "web"}, node=NODE, uid="u2")
    host.api(new)
    host.add(KEY, POD, ADDRESS)
    assert not host.is_open()

    host.add(OTHER_KEY, new, ADDRESS)
    # The next change of the old pod must not bring its policies back.
    host.api(replace(RUNNING, labels={"app": "db", "tier": "data"}))

    assert host.is_open()
    assert host.addresses() == {"db": (), "web": (ADDRESS,)}


def test_stand_in_ends_with_its_interface(host):
    """Its pod can be gone before the API server is back."""
    host.add(KEY, Pod(stand_in(PodKey("shop", "new"), is_isolated=True)), ADDRESS)
    assert not host.is_open()

    host.directory.delete(KEY)

    assert host.world.pods.keys() == {POD.key}


def test_stand_in_waits_for_its_own_object(host):
    new = replace(POD, labels={"app": "web"}, uid="u2")
    host.add(KEY, Pod(stand_in(POD.key, is_isolated=True), uid=new.uid), ADDRESS)

    host.api(replace(new, uid=POD.uid))
    assert not host.is_open()

    host.api(new)
    assert host.is_open()


def test_all_interfaces_of_a_pod_keep_their_policies_when_its_object_goes(host):
    host.add(KEY, POD, ADDRESS)
    host.add(OTHER_KEY, POD, SECOND)

    host.api(POD, is_deleted=True)
    assert [host.is_open(), host.is_open("10.1.0.2")] == [False, False]

    host.directory.delete(KEY)
    assert [host.is_open(), host.is_open("10.1.0.2")] == [True, False]
    # It is not a peer of other pods any more.
    assert not host.world.pods_at(SECOND)


@pytest.mark.parametrize("seed", range(40))
def test_only_present_interfaces_have_policies_after_events_in_any_order(host, seed):
    rng, present = Random(seed), {}
    for number in range(100):
        name = PodKey("shop", rng.choice("abc"))
        pod = host.directory.own.find(name)
        match rng.choice(["object", "no object", "start", "start", "end", "transaction"]):
            case "object":
                uid = pod.uid if pod and rng.random() < 0.5 else str(number)
                host.api(Pod(name, {"app": rng.choice(["db", "web"])}, node=NODE, uid=uid))
            case "no object" if pod:
                host.api(pod, is_deleted=True)
            case "start":
                key = AttachmentKey("weave", ContainerId(f"c{number}"), "eth0")
                address = Prefix.parse(f"10.1.0.{rng.randint(1, 5)}")
                host.add(key, pod or Pod(stand_in(name, is_isolated=rng.random() < 0.5)), address)
                present[address] = key
            case "end" if present:
                host.directory.delete(present.pop(rng.choice(list(present))))
            case _:
                host.table()
                assert host.enforcement.local == present.keys()

    for key in present.values():
        host.directory.delete(key)
    host.start()
    assert host.table() == empty()
    assert not host.world.pods
    assert not host.directory.own.lost


def test_pod_does_not_follow_the_object_of_another_pod_with_its_uid(host):
    """A tenant can write the annotation from which the uid of a static pod is read."""
    thief = Pod(PodKey("tenant", "thief"), {}, node=NODE, uid=POD.uid)
    host.add(KEY, POD, ADDRESS)

    host.api(thief)
    assert not host.is_open()
    host.api(thief, is_deleted=True)
    assert not host.is_open()


def test_policies_apply_to_pods_that_started_without_npc():
    """Policies were turned on later, or the store is lost."""
    host = Host().start(RUNNING)
    assert not host.is_open()

    # The sandbox is replaced, and the removal names an interface that this service never saw.
    host.directory.delete(OTHER_KEY)
    host.add(KEY, RUNNING, SECOND)
    host.table()
    assert host.enforcement.local == {SECOND}

    host.directory.delete(KEY)
    # The object tells the former address for a while.
    host.api(replace(RUNNING, labels={"app": "db", "tier": "data"}))
    assert host.addresses() == {"db": ()}


def test_pod_that_gets_its_address_later_is_found_too(host):
    """The API server learns the address of a new pod when its first image is there."""
    host.api(RUNNING)
    assert not host.is_open()

    host.api(RUNNING, is_deleted=True)
    assert host.table() == empty()


def test_found_pod_gets_its_address_when_a_dead_one_with_the_same_status_goes():
    dead = Pod(PodKey("shop", "a"), {}, (ADDRESS,), node=NODE, uid="u0")
    host = Host().start(dead, RUNNING)

    host.api(dead, is_deleted=True)

    assert not host.is_open()


def test_late_events_do_not_replace_a_pod_that_was_asked_for(host):
    """npc asks the API server for a pod that starts before its events have come."""
    new, version = replace(POD, uid="u2"), host.directory.own.version
    host.directory.fetched(new, version + 3)
    host.add(KEY, new, ADDRESS)

    opened = []
    for late in (replace(POD, labels={}), replace(new, labels={}), new, replace(new, labels={})):
        host.directory.changed(NODE, late, version := version + 1)
        opened.append(host.is_open())

    assert opened == [False, False, False, True]


def test_loss_is_forgotten_when_the_status_has_the_next_address(host):
    """After a boot all pods have one."""
    host.add(KEY, POD, ADDRESS)
    host.directory.delete(KEY)
    host.add(OTHER_KEY, POD, SECOND)
    host.api(RUNNING)
    assert host.directory.own.lost

    host.api(replace(POD, addresses=(SECOND,)))

    assert not host.directory.own.lost


def test_found_pod_gets_its_policies_when_a_stale_interface_has_left_its_address(host):
    host.add(KEY, Pod(PodKey("shop", "gone"), uid="u0"), ADDRESS)
    host.api(RUNNING)

    host.directory.delete(KEY)
    host.api(RUNNING)

    assert not host.is_open()
