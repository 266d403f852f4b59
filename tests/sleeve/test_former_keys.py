"""A change of keys replaces the device. The memory of the former one has its keys."""

from pathlib import Path

import pytest

from tests.debian_kernel.encrypted_nodes import arrange
from tests.sleeve.nodes import encrypting_nodes
from tests.waiting import wait_until
from weave_netlink import tun
from weave_router.core import naming
from weave_router.kernel.host.wireguard import WireguardDevices

pytestmark = pytest.mark.kernel


def held_by(process):
    """The numbers of its descriptors and of its shared mappings."""
    folder = Path(f"/proc/{process.pid}")
    return len(list((folder / "fd").iterdir())), (folder / "maps").read_text().count("/memfd:")


def test_sleeve_keeps_nothing_of_a_removed_device():
    first, second = naming.wireguard(0), naming.wireguard(1)
    with encrypting_nodes() as (nodes, carriers):
        node = nodes.nodes[0]
        process = carriers.running[node.number]
        before = held_by(process)
        if WireguardDevices.is_possible():
            node.netns.call(lambda: tun.create(second))
        node.options(wireguards=(first, second))
        wait_until(lambda: has_key(node, second))
        assert held_by(process) > before

        node.options(wireguards=(first,))

        wait_until(lambda: held_by(process) == before, 10, state=lambda: held_by(process))


def has_key(node, device):
    try:
        return bool(arrange(node, device=device).key)
    except OSError:
        return False
