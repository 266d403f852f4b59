"""`weave reset --files` removes our files, or refuses."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from cli.tests.command import Weave
from weave_cli.actions import sandboxes
from weave_cli.actions.leftovers import Places, remove
from weave_cli.console.failure import Failure
from weave_client.testing.node import FakeNode

OUR_EXECUTABLE = b"\x7fELF /run/weave/cni/exec.sock"
OUR_CONFLIST = json.dumps(
    {"plugins": [{"type": "weave-net", "capabilities": {"ips": True, "mac": True}}]}
)


@pytest.fixture
def places(tmp_path: Path) -> Places:
    """The files of an installation, and files of other programs next to them."""
    made = Places(*(tmp_path / name for name in ("run", "state", "conf", "bin", "devices")))
    for path in (
        *(made.run_dir / "ipam/lock", made.state_dir / "ipam/state.db"),
        *(made.conf_dir / "10-weave.conflist", made.conf_dir / "99-other.conflist"),
        *(made.bin_dir / "weave-net", made.bin_dir / "weave-ipam", made.bin_dir / "bridge"),
    ):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    (made.conf_dir / "10-weave.conflist").write_text(OUR_CONFLIST)
    for name in ("weave-net", "weave-ipam"):
        (made.bin_dir / name).write_bytes(OUR_EXECUTABLE)
    return made


def files(places: Places) -> set[str]:
    return {path.name for path in places.run_dir.parent.rglob("*") if path.is_file()}


def test_remove_deletes_only_files_of_this_project(places: Places) -> None:
    said = remove(places, force=False).splitlines()

    assert files(places) == {"99-other.conflist", "bridge"}
    assert not places.state_dir.exists()
    assert len(said) == 5


def test_remove_keeps_files_of_weave_net_with_the_same_names(places: Places) -> None:
    theirs = {
        places.conf_dir / "10-weave.conflist": '{"plugins": [{"type": "weave-net"}]}',
        places.state_dir / "weave-netdata.db": "addresses",
        places.bin_dir / "weave-plugin-2.8.1": "program",
    }
    for path, text in theirs.items():
        path.write_text(text)
    (places.bin_dir / "weave-net").unlink()
    (places.bin_dir / "weave-net").symlink_to("weave-plugin-2.8.1")
    aside = places.conf_dir / "05-other.conflist.disabled-by-weave-net"
    aside.touch()

    said = remove(places, force=False)

    assert {path: path.read_text() for path in theirs} == theirs
    assert (places.bin_dir / "weave-net").read_text() == "program"
    assert f"kept, because weave-net did not create it: {places.state_dir}/weave-netdata.db" in said
    assert (places.conf_dir / "05-other.conflist").exists()
    assert not aside.exists()


def test_remove_deletes_names_of_attached_namespaces(
    places: Places, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sandboxes, "NAMED", tmp_path)
    asked = []
    monkeypatch.setattr(sandboxes, "_ip_netns", lambda *argv: asked.append(argv))
    for name in ("weave-pid-7", f"weave-container-{'a' * 64}", "weave", "blue"):
        (tmp_path / name).touch()

    said = remove(places, force=False)

    names = ["weave-pid-7", f"weave-container-{'a' * 64}"]
    assert sorted(asked) == sorted(("delete", name) for name in names)
    assert all(f"removed: {tmp_path / name}" in said for name in names)


def test_remove_does_nothing_when_repeated(places: Places) -> None:
    remove(places, force=False)

    assert remove(places, force=False) == ""


def test_remove_refuses_while_a_service_runs(places: Places, node: FakeNode) -> None:
    with pytest.raises(Failure, match="still running: cni, gossip, ipam, npc, router"):
        remove(replace(places, run_dir=node.run_dir), force=True)

    assert "state.db" in files(places)


def test_remove_needs_force_while_devices_exist(places: Places) -> None:
    (places.devices / "weave").mkdir(parents=True)
    with pytest.raises(Failure, match="run `weave reset` first"):
        remove(places, force=False)
    assert "state.db" in files(places)

    remove(places, force=True)

    assert "state.db" not in files(places)


def test_reset_files_refuses_on_a_running_node(node: FakeNode, weave: Weave) -> None:
    done = weave("reset", "--files", "--force")

    assert done.status == 1
    assert "stop the services first" in done.err
    assert node.requests == []
