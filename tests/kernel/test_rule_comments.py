"""Each of our rules that drops or rejects names its purpose, as nft lists it."""

from __future__ import annotations

import contextlib
import json
from pathlib import Path

import pytest

from tests.kernel.cluster import cluster
from tests.kernel.namespaces import netns
from weave_npc.kernel.table import PolicyTable

pytestmark = pytest.mark.kernel

GOLDEN = sorted(Path(__file__).parents[2].glob("services/router/tests/golden/*.nft"))


def assert_comments(listing: str) -> None:
    """Exactly the rules that drop or reject have one."""
    rules = [each["rule"] for each in json.loads(listing)["nftables"] if "rule" in each]
    dropping = [rule for rule in rules if {"drop", "reject"} & rule["expr"][-1].keys()]
    assert dropping
    assert [rule for rule in rules if rule.get("comment")] == dropping


@pytest.mark.parametrize("path", GOLDEN, ids=lambda path: path.stem)
def test_kernel_takes_each_golden_table_with_its_comments(path: Path, tmp_path: Path) -> None:
    (tmp_path / "table").write_text(f"table inet weave {{\n{path.read_text()}}}\n")
    with netns("node") as node:
        node.run("nft", "-f", str(tmp_path / "table"))

        assert_comments(node.run("nft", "-j", "list", "ruleset"))


def test_all_tables_of_a_node_name_the_purpose_of_their_drops() -> None:
    with cluster(1, pods=1) as made:
        node = made.nodes[0].netns
        with contextlib.closing(node.call(PolicyTable)) as policies:
            policies.ensure()

        listing = node.run("nft", "-j", "list", "ruleset")

    assert '"netdev"' in listing
    assert '"weave-npc"' in listing
    assert_comments(listing)
