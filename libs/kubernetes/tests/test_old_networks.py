"""The form of the old networks agrees with the chart and with the manual."""

import re
from pathlib import Path

from weave_kubernetes.old_networks import ALL, felix

ROOT = Path(__file__).parents[3]


def test_felix_is_pinned_to_bits_that_no_feature_of_ours_uses():
    table = (ROOT / "docs/host.md").read_text()
    rows = table[table.index("| packet mark") : table.index("| conntrack labels")]
    ours = [int(each, 16) for each in re.findall(r"0x[0-9a-f]+", rows)]

    assert len(ours) > 5
    assert [each for each in ours if each & ~felix.OUR_MARKS] == []
    assert not felix.MASK & felix.OUR_MARKS


def test_agents_may_list_all_that_a_check_reads():
    role = (ROOT / "charts/weave-net/templates/migration.yaml").read_text()
    rules = re.findall(r"apiGroups: \[(.*)\]\s+resources: \[(.*)\]", role)
    allowed = {(plural, group) for group, plurals in rules for plural in plurals.split(", ")}

    needed = {tuple(each.split(".", 2)[::2]) for network in ALL for each in network.resources}

    assert allowed == needed
