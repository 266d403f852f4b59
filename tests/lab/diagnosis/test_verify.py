"""`weave verify` finds what other programs have changed in the kernel, and nothing else."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.lab.faults.scene import add_pod, lab_with_npc
from weave_lab import Lab, LabSpec
from weave_lab.services import CNI_SHIM

pytestmark = pytest.mark.lab

# On Kubernetes, the command runs with the rights of cni-shim, which has no capability.
RIGHTS = CNI_SHIM.command()
VERIFY = [*RIGHTS[: RIGHTS.index("--") + 1], "weave", "verify"]


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    """No service repairs the changes during the test."""
    spec = LabSpec(
        name="t-verify",
        nodes=2,
        address_range="10.32.0.0/12,fd00:32::/48",
        host="kubernetes",
        environment={
            "EXPECT_NPC": "true",
            "WEAVE_POD_SOURCE": "mesh",
            "WEAVE_VERIFY_INTERVAL": "1h",
        },
        arguments={"router": ("--drift=observe",)},
    )
    with lab_with_npc(spec) as made:
        yield made


def test_verify_prints_one_difference_for_each_change(lab: Lab) -> None:
    n1 = lab.node("n1")
    web, db, _, old = (add_pod(n1, name, "x") for name in ("web", "db", "cache", "old"))
    before = n1.exec(VERIFY)
    changes = f"""
        device() {{ ip -o route get "$1" | sed 's/.* dev \\([^ ]*\\) .*/\\1/'; }}
        old=$(device {old.address}) web=$(device {web.address})
        mac=$(weave ps | awk '/default.web$/ {{ print $2 }}')
        nft "delete element inet weave bindings4 {{ \\"$web\\" . $mac . {web.address} }}"
        ip route del {db.address}
        ip link set "$old" down
        end=$(bridge fdb show dev vxlan-6784 | awk '{{ print $1; exit }}')
        bridge fdb replace "$end" dev vxlan-6784 dst 10.99.0.77
    """
    changed = n1.exec(["sh", "-ec", changes])
    assert changed.returncode == 0, changed.stderr

    after = n1.exec(VERIFY)

    assert before.stdout == "no difference: 4 interfaces of pods, 1 other node\n"
    assert before.returncode == 0
    found = after.stdout.splitlines()
    expected = [
        f"packets to default/db ({db.address}) leave through weave, not vethwepl",
        f"of default/old ({old.address}) is down",
        "leave to 10.99.0.77 through vxlan-6784, but the path to n2 leads to 10.99.0.2",
        f"the firewall drops packets from default/web ({web.address}) as forged",
    ]
    assert len(found) == len(expected), after.stdout
    assert all(text in line for text, line in zip(expected, found, strict=True)), after.stdout
    assert after.returncode == 1
