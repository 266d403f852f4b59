"""gossip detects the state of another machine. A machine that has changed is still the same."""

from __future__ import annotations

from pathlib import Path

import pytest

from weave_gossip.config import Config
from weave_gossip.start.peer import machine_of_state
from weave_gossip.state.machine import Machine, this_machine

HERE = Machine("id1", ("aa", "bb"))
NODE = Machine("", ("aa",), "node1", "uid1")


@pytest.mark.parametrize(
    ("now", "is_copy"),
    [
        (HERE, False),
        # The machine has a new id, or a new adapter.
        (Machine("id2", ("aa",)), False),
        (Machine("id1", ("cc",)), False),
        (Machine("id2", ("cc",)), True),
        # Both machines are unknown.
        (Machine("", ("cc",)), False),
        (Machine("id2", ()), False),
    ],
)
def test_copied_machine_differs_in_machine_id_and_all_adapters(now: Machine, is_copy: bool) -> None:
    assert now.is_copy_of(HERE, {}) is is_copy


@pytest.mark.parametrize(
    ("now", "nodes", "is_copy"),
    [
        # A Node that was registered again, a renamed one, and a copy next to the original.
        (Machine("", ("aa",), "node1", "uid2"), {"node1": "uid2"}, False),
        (Machine("", ("aa",), "node2", "uid2"), {"node2": "uid2"}, False),
        (Machine("", ("aa",), "node2", "uid2"), {"node1": "uid3", "node2": "uid2"}, False),
        (Machine("", ("aa",), "node2", "uid2"), {"node1": "uid1", "node2": "uid2"}, True),
    ],
)
def test_copied_state_is_detected_while_its_node_exists(
    now: Machine, nodes: dict[str, str], is_copy: bool
) -> None:
    assert now.is_copy_of(NODE, nodes) is is_copy


def test_this_machine_reads_id_and_adapters(tmp_path: Path) -> None:
    (tmp_path / "machine-id").write_text("0123456789abcdef\n")
    for name, address, is_hardware in (("eth0", "aa", True), ("veth1", "bb", False)):
        (tmp_path / "net" / name).mkdir(parents=True)
        (tmp_path / "net" / name / "address").write_text(f"{address}\n")
        if is_hardware:
            (tmp_path / "net" / name / "device").mkdir()

    machine = this_machine("node1", "uid1", tmp_path / "machine-id", tmp_path / "net")

    assert machine.adapters == ("aa",)
    assert machine.id
    assert "0123456789abcdef" not in machine.id
    assert Machine.from_bytes(machine.to_bytes()) == machine


def test_unknown_machine_is_not_a_copy(tmp_path: Path) -> None:
    unknown = this_machine("", "", tmp_path / "none", tmp_path / "none")

    assert unknown == Machine() == Machine.from_bytes(b"{") == Machine.from_bytes(b"[]")
    assert not unknown.is_copy_of(HERE, {})


def test_state_in_a_shared_store_has_no_machine() -> None:
    assert machine_of_state(Config(store_url="redis://store")) is None
    assert machine_of_state(Config()) is not None
