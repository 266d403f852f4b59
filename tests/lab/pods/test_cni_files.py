"""Files of other networks in the CNI folders of a host."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Node

pytestmark = pytest.mark.lab

BRIDGE = {"cniVersion": "1.0.0", "name": "other", "plugins": [{"type": "bridge"}]}
# The files that Weave Net 2.8 writes.
WEAVE_NET = {
    "cniVersion": "0.3.0",
    "name": "weave",
    "plugins": [{"name": "weave", "type": "weave-net", "hairpinMode": True}],
}


@pytest.fixture
def node() -> Iterator[Node]:
    """A node without running services."""
    lab = Lab.create(LabSpec(name="files", nodes=1))
    try:
        yield lab.node("n1")
    finally:
        lab.down()


def cni_status(node: Node) -> str:
    return node.exec(["weave", "status"]).stdout.partition("Service: cni")[2]


def reset(node: Node) -> None:
    # A single node has no peer that could take its addresses, and would wait for one.
    node.kill("ipam")
    assert node.exec(["weave", "reset", "--force"]).returncode == 0


def files(*folders: Path) -> dict[str, str]:
    return {
        path.name: str(path.readlink()) if path.is_symlink() else path.read_text("latin-1")
        for folder in folders
        for path in folder.iterdir()
        if path.is_file()
    }


def test_status_names_another_network_that_sorts_first(node: Node) -> None:
    node.launch()
    node.wait_ready()
    other = node.layout.conf_dir / "05-other.conflist"

    other.write_text(json.dumps(BRIDGE))

    wait_until(lambda: "05-other.conflist sorts before" in node.log("cni-shim"))
    assert f"not ready: /etc/cni/net.d/{other.name} sorts before" in cni_status(node)
    other.unlink()
    assert "Status: ready" in cni_status(node)


def test_exclusive_renames_another_network_that_sorts_first(node: Node) -> None:
    other = node.layout.conf_dir / "05-other.conflist"
    other.write_text(json.dumps(BRIDGE))
    node.launch(environment={"WEAVE_EXCLUSIVE": "true"})

    wait_until(lambda: not other.exists() and node.not_ready_reason() is None)
    reset(node)

    assert files(node.layout.conf_dir) == {other.name: json.dumps(BRIDGE)}


def test_files_of_weave_net_are_replaced_and_restored(node: Node) -> None:
    conf_dir, bin_dir = node.layout.conf_dir, node.layout.bin_dir
    (conf_dir / "10-weave.conflist").write_text(json.dumps(WEAVE_NET))
    (bin_dir / "weave-plugin-2.8.1").write_text("program")
    for name in ("weave-net", "weave-ipam"):
        (bin_dir / name).unlink(missing_ok=True)
        (bin_dir / name).symlink_to("weave-plugin-2.8.1")
    before = files(conf_dir, bin_dir)

    node.start("cni-shim")
    wait_until(lambda: "not ready: " in node.log("cni-shim"))
    assert files(conf_dir, bin_dir) == before
    node.start("all")
    wait_until(lambda: "Status: ready" in cni_status(node))
    # cni-shim replaces the executables first, then renames this file, and writes its own last.
    conflist = conf_dir / "10-weave.conflist"
    wait_until((conf_dir / f"{conflist.name}.disabled-by-weave-net").exists)
    wait_until(conflist.exists)
    assert node.add_pod("a").address
    reset(node)

    assert files(conf_dir, bin_dir) == before
