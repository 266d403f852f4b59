"""Reads the name of this node from the data path in the kernel."""

from pathlib import Path

import pytest

from services.gossip.tests.shell.sides import peer_name
from weave_gossip.state.kernel_identity import name_in_kernel

MINE = peer_name(7)


def device(devices: Path, name: str, alias: str) -> None:
    (devices / name).mkdir()
    (devices / name / "ifalias").write_text(f"{alias}\n")


@pytest.mark.parametrize("tunnel", ["vxlan-6784", "vxlan6-6784"])
def test_name_in_kernel_reads_the_alias_of_the_tunnel(tunnel: str, tmp_path: Path) -> None:
    device(tmp_path, tunnel, f"weave peer {MINE}")

    assert name_in_kernel(tmp_path) == MINE


@pytest.mark.parametrize("alias", ["", "uplink", "weave peer", "weave peer 1:2:3"])
def test_name_in_kernel_ignores_an_alias_without_a_name(alias: str, tmp_path: Path) -> None:
    device(tmp_path, "vxlan-6784", alias)

    assert name_in_kernel(tmp_path) is None


def test_name_in_kernel_ignores_other_devices(tmp_path: Path) -> None:
    device(tmp_path, "eth0", f"weave peer {MINE}")

    assert name_in_kernel(tmp_path) is None
