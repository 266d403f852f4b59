"""The router's tables are right again after the host has loaded an older copy of them."""

from __future__ import annotations

import re

import pytest

from tests.lab.multicast.members import joined, shell
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec

pytestmark = pytest.mark.lab

DAMAGES = {
    "flush": "nft flush ruleset",
    "older, after a flush": "(echo flush ruleset; cat /run/all) | nft -f -",
    "older, on top": "nft -f /run/all",
    "older, during the repair": "nft flush ruleset; for i in 1 2 3 4 5 6; do nft -f /run/all; done",
    "only multicast": "nft flush table ip weave-groups",
    "dormant": "nft 'add table inet weave { flags dormant; }'",
}


def tables(node):
    """Flags, chains and the bindings of pods, in no order."""
    listed = re.split(
        "^table ", node.exec(["nft", "-s", "list ruleset"]).stdout, flags=re.MULTILINE
    )
    parts = r'flags dormant|chain .*?\n\t}|"\w+" \. \S+ \. [\w.:]+'
    return {
        (table.partition(" {")[0], part)
        for table in listed
        if not table.startswith("inet weave-trace")
        for part in re.findall(parts, table, re.DOTALL)
    }


@pytest.fixture(scope="module")
def node():
    rarely = {"router": ["--resync-interval=1h"]}
    with Lab.up(LabSpec("t-saved", 1, "10.32.0.0/12,fd00:32::/48", arguments=rarely)) as lab:
        made = lab.node("n1")
        made.add_pod("former")
        former = shell(made, "nft list table inet weave")
        made.add_pod("member")
        made.delete_pod("former")
        with joined("239.1.1.1", [made.pod("member")]):
            wait_until(lambda: "ip6 weave-groups" in shell(made, "nft list tables"))
            others = "nft list table netdev weave; nft list table ip weave-groups"
            shell(made, f"({others}; cat) > /run/all <<'END'\n{former}END")
            yield made


@pytest.mark.parametrize("damage", DAMAGES)
def test_tables_are_repaired_at_the_event(node, damage):
    right = tables(node)

    shell(node, DAMAGES[damage])

    wait_until(lambda: tables(node) == right, 10, state=lambda: tables(node) ^ right)
