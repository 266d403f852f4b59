"""npc lets the node's tunnel packets pass early. A pod's packet that resembles one is judged."""

import socket

import pytest

from tests.lab.kubernetes import cluster_with_npc, passes
from tests.lab.spaces import datagrams
from tests.waiting import wait_until
from weave_router.core.rules.closed_ports import TUNNEL_PORT

pytestmark = pytest.mark.lab


def test_an_untracked_datagram_to_the_port_of_vxlan_needs_a_policy():
    with cluster_with_npc("t-tunnel-port", 1, {}) as cluster:
        server, web, other = (cluster.add_pod("n1", app, app) for app in ("db", "web", "other"))
        wait_until(lambda: passes(web, server))
        chain = f"type filter hook prerouting priority raw; udp dport {TUNNEL_PORT} notrack"
        added = cluster.lab.node("n1").exec(["nft", f"table inet x {{ chain c {{ {chain}; }}; }}"])
        assert not added.stderr

        with datagrams(server, socket.AF_INET, TUNNEL_PORT) as listening:
            for pod in (other, web):
                with datagrams(pod, socket.AF_INET, 7000) as sender:
                    sender.sendto(pod.address.encode(), listening.getsockname())

            assert listening.recv(100) == web.address.encode()
