"""A lab is created and removed as a whole, also after its owner was killed."""

from __future__ import annotations

import fcntl
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from weave_lab import Lab, LabError, LabSpec
from weave_lab.host import Trait
from weave_lab.layout import RUN_ROOT, LabLayout
from weave_lab.leftovers import Snapshot

pytestmark = pytest.mark.lab

NAME = "t-life"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with Lab.create(LabSpec(name=NAME, nodes=2)) as lab:
        yield lab


def test_create_refuses_an_existing_lab(lab: Lab) -> None:
    with pytest.raises(LabError, match="exists"):
        Lab.create(LabSpec(name=NAME))

    assert lab.node("n1").exec(["ping", "-n", "-c1", "-W1", "10.99.0.2"]).returncode == 0


def test_find_returns_a_lab_by_name(lab: Lab) -> None:
    assert Lab.open(NAME).spec.nodes == lab.spec.nodes
    assert NAME in Lab.names()


def test_error_names_a_missing_lab() -> None:
    with pytest.raises(LabError, match="there is no lab 't-none'"):
        Lab.open("t-none")


def test_create_keeps_a_foreign_namespace_with_the_same_name() -> None:
    subprocess.run(["ip", "netns", "add", "t-foreign-n1"], check=True)
    try:
        with pytest.raises(LabError, match="t-foreign-n1 exists and does not belong to this lab"):
            Lab.create(LabSpec(name="t-foreign", nodes=1))

        assert Path("/run/netns/t-foreign-n1").exists()
    finally:
        subprocess.run(["ip", "netns", "delete", "t-foreign-n1"], check=True)


def test_down_ends_all_processes_and_removes_everything() -> None:
    layout = LabLayout("t-down")
    before = Snapshot.take(layout)
    lab = Lab.create(LabSpec(name="t-down", nodes=1))
    node = lab.node("n1")
    assert node.exec(["ip", "netns", "add", "pod"]).returncode == 0
    command = [*node.enter(), "nsenter", "--net=/run/netns/pod", "sleep", "1000"]
    with subprocess.Popen(command) as stray, lab.namespaces() as namespaces:
        lab.down()
        lab.down()

        assert stray.wait(5) == -9
        assert Snapshot.take(layout, namespaces.numbers).since(before) == []


def test_down_ends_services_with_their_own_mount_namespace() -> None:
    lab = Lab.create(LabSpec(name="t-down", nodes=1, host=Trait.READ_ONLY_SYSCTLS))
    lab.node("n1").start("gossip")
    service = lab.node("n1").service_process("gossip")
    assert service is not None
    try:
        lab.down()

        assert not service.is_alive
    finally:
        service.kill()


def test_down_removes_a_lab_whose_first_process_died() -> None:
    layout = LabLayout("t-broken")
    before = Snapshot.take(layout)
    lab = Lab.create(LabSpec(name="t-broken", nodes=1))
    lab.node("n1").holder.kill()

    with pytest.raises(LabError, match=r"node n1 .* is gone; run `weave-lab down`"):
        lab.node("n1").enter()
    lab.down()

    assert Snapshot.take(layout).since(before) == []


CREATE = """
import os, signal
from weave_lab import Lab, LabSpec
Lab.create(LabSpec(name="t-killed", nodes=1), detached={detached})
os.kill(os.getpid(), signal.SIGKILL)
"""


def create_and_die(*, detached: bool) -> None:
    """Creates the lab t-killed in a process that SIGKILL ends afterwards."""
    command = [sys.executable, "-c", CREATE.format(detached=detached)]
    assert subprocess.run(command, check=False).returncode == -9


def test_create_removes_a_lab_whose_owner_was_killed() -> None:
    create_and_die(detached=False)

    with Lab.create(LabSpec(name="t-next", nodes=1)):
        assert "t-killed" not in Lab.names()
        assert not Path("/run/netns/t-killed-n1").exists()


def test_create_removes_killed_labs_while_no_other_process_does() -> None:
    """Another process could create a new lab with the name of the one that is being removed."""
    refused = []

    def look(step: str) -> None:
        if "removing lab" in step:
            folder = os.open(RUN_ROOT.parent, os.O_RDONLY)
            try:
                fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                refused.append(step)
            finally:
                os.close(folder)

    # Another test that creates a lab can be the first to remove this one.
    for _ in range(5):
        create_and_die(detached=False)
        with Lab.create(LabSpec(name="t-next", nodes=1), look):
            pass
        if refused:
            break
    assert refused


def test_create_keeps_detached_labs_and_those_of_running_processes(lab: Lab) -> None:
    create_and_die(detached=True)
    try:
        with Lab.create(LabSpec(name="t-next", nodes=1)):
            assert {"t-killed", lab.name} <= set(Lab.names())
    finally:
        Lab.open("t-killed").down()


def test_snapshot_finds_a_running_lab(lab: Lab) -> None:
    """The search for leftovers finds everything of a running lab."""
    with lab.namespaces() as namespaces:
        found = Snapshot.take(lab.layout, namespaces.numbers).items

    assert f"namespace {NAME}-n1" in found
    assert f"file /run/weave-lab/{NAME}" in found
    assert any(item.startswith("process ") and "infinity" in item for item in found)
    assert any(item.startswith("mount /run/weave-lab/") for item in found)
