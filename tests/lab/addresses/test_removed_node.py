"""A removed node comes back with its old disk, after Coordination has lost its records."""

from __future__ import annotations

import pytest

from tests.lab.addresses.test_reinstalled import power_off, up
from tests.lab.diagnosis.test_command import shares, weave
from tests.waiting import wait_until
from weave_lab import traffic

pytestmark = pytest.mark.lab

# The range has 64 addresses. So many pods need a part of the share of n3, which is at least 16.
PODS = 50


def test_removed_node_finds_its_lost_fence_and_gives_none_of_its_old_addresses() -> None:
    with up("t-removed", "10.32.0.0/26") as lab:
        n1, n2, n3 = lab.nodes()
        records = lab.layout.disk_dir / "shared" / "coordination.json"
        power_off(n3)
        wait_until(lambda: "unreachable!" in weave(n1, "status", "ipam"))
        weave(n1, "rmpeer", "n3")

        records.unlink()
        pods = [(n1, n2)[number % 2].add_pod(f"p{number}") for number in range(PODS)]
        wait_until(lambda: records.exists() and "ipam/reclaims" in records.read_text(), 120.0)
        for other in ("n1", "n2"):
            lab.cut("n3", other)
        n3.start()

        wait_until(lambda: "This peer was removed" in n3.log("ipam"))
        wait_until(lambda: "n3" not in shares(n3))

        for other in ("n1", "n2"):
            lab.heal("n3", other)
        n3.wait_ready()
        pods += [n3.add_pod(f"back{number}") for number in range(3)]

        assert len({pod.address for pod in pods}) == len(pods)
        wait_until(lambda: traffic.unreachable_pairs([*pods[:2], pods[-1]]) == [])
