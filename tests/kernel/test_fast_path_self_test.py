"""The self-test of the fast path refuses programs that treat a packet wrongly."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.kernel.test_flow_cache import PROGRAMS
from weave_router.features.fast_path.kernel import samples, self_test
from weave_router.features.fast_path.kernel.library import Library

pytestmark = pytest.mark.kernel


@pytest.mark.parametrize(
    ("right", "wrong", "way"),
    [
        ("ip->check = ~sum;", "ip->check = sum;", "to another node"),
        ("store(&note->peer, &flow);", "", "with an outer lease"),
        (
            "__builtin_memcpy(lease->macs, inner, 12);",
            "lease->macs[0] = 2;",
            "with the outer",
        ),
        ("forward(skb, inner);", "", "from another node"),
        ("is_accepted = skb->mark & ACCEPTED", "is_accepted = 1", "to another node"),
        ("ip->check = header_sum(ip);", "", "to another node"),
        ("if (!(skb->mark & ACCEPTED))", "if (0)", "between pods of one node"),
        ("from_device(skb, 1)", "TC_ACT_UNSPEC", "on a direct path"),
    ],
    ids=["from_pod", "wrap", "unwrap", "from_wire", "to_tunnel", "to_wire", "to_pod", "direct"],
)
def test_self_test_finds_a_defect_in_each_program(
    tmp_path: Path, right: str, wrong: str, way: str
) -> None:
    folder = tmp_path / "bpf"
    shutil.copytree(PROGRAMS.parents[1], folder, ignore=shutil.ignore_patterns("build"))
    (source,) = (each for each in folder.glob("*.[ch]") if right in each.read_text())
    assert source.read_text().count(right) == 1
    source.write_text(source.read_text().replace(right, wrong))
    subprocess.run(["make", "--silent", "-C", folder], check=True)
    library = Library()

    with (
        contextlib.closing(library.load(folder / "build" / PROGRAMS.name)) as loaded,
        pytest.raises(OSError, match=f"fails on this kernel for IPv4 {way}"),
    ):
        self_test.run(library, loaded)


def test_self_test_leaves_no_connection_and_no_peer() -> None:
    library = Library()
    with contextlib.closing(library.load(PROGRAMS)) as loaded:
        self_test.run(library, loaded)

        assert loaded.map("weave_flows").keys(len(samples.IPV4.to_bytes())) == []
        assert loaded.map("weave_peers").keys(len(samples.PEER)) == []
