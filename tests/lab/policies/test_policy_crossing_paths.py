"""With real services, isolated pods cannot talk on a direct path, also after a restart."""

import itertools
import socket

import pytest

from tests.kernel import packets
from tests.lab.kubernetes import cluster_with_npc, passes
from tests.lab.paths.test_direct import kinds, walls
from tests.lab.spaces import datagrams
from tests.waiting import wait_until
from weave_router.core.state import DETOUR_TABLE

pytestmark = pytest.mark.lab

_PORTS = itertools.count(7946)


def has_detours(node):
    return str(DETOUR_TABLE) in node.exec(["ip", "rule"]).stdout


def talk(one, other):
    """Whether a datagram arrives while both pods send from the port at which they listen."""
    port = next(_PORTS)
    with (
        datagrams(one, socket.AF_INET, port) as near,
        datagrams(other, socket.AF_INET, port) as far,
    ):
        for _ in range(3):
            near.sendto(b"x", (other.address, port))
            far.sendto(b"x", (one.address, port))
        for each in (near, far):
            each.settimeout(packets.WAIT_S)
        return any(map(packets.received, (near, far)))


def test_isolated_pods_exchange_nothing_on_a_direct_path():
    with cluster_with_npc("t-crossing", 2, {"WEAVE_DIRECT": "1"}) as cluster:
        lab, nodes = cluster.lab, cluster.lab.nodes()
        wait_until(lambda: kinds(lab) == ["direct", "direct"])
        assert not any(map(has_detours, nodes))

        pods = [cluster.add_pod(node.name, f"db-{node.name}", "db") for node in nodes]
        wait_until(lambda: all(map(has_detours, nodes)))
        assert not talk(*pods)

        nodes[0].stop("router")
        nodes[0].start("router")
        nodes[0].wait_ready()
        assert not talk(*pods)

        # Without a tunnel, the first packets of a protected pod take the direct path again.
        web = cluster.add_pod("n2", "web", "web")
        wait_until(lambda: passes(pods[0], web))
        with walls(lab, "input priority 0; udp dport 6783-6784 drop"):
            wait_until(lambda: not any(map(has_detours, nodes)))
            assert passes(pods[0], web)
