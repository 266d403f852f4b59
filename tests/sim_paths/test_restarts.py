"""A TCP path is back as soon as gossip is. All times are virtual."""

import pytest

from tests.sim_paths.cluster import Cluster
from tests.sim_paths.network import Host
from weave_router.core.encryption import Mode
from weave_router.core.rules.closed_ports import ALL_PORTS

pytestmark = pytest.mark.sim

# News of the mesh take up to a second here, and a router checks its paths once a second.
_NOTICE_S = 1.5


def by_tcp(seed):
    cluster = Cluster(seed)
    traits = {"nat": "", "has_sleeve": False, "subnets": (), "option": Mode.ON}
    one, other = cluster.hosts = [Host(cluster, number, **traits) for number in (1, 2)]
    cluster.blocked = {(*way, port) for way in ((one, other), (other, one)) for port in ALL_PORTS}
    cluster.keep_alive()
    for host in cluster.hosts:
        cluster.start(host)
    cluster.clock.run_until(cluster.clock.now + cluster.rng.uniform(60, 70))
    assert passes(cluster)
    return cluster


def passes(cluster):
    one, other = cluster.hosts
    return all([cluster.hops(one, other), cluster.hops(other, one)])


@pytest.mark.parametrize("down_s", [0.5, 4, 12, 20, 45, 100])
@pytest.mark.parametrize("with_router", [False, True], ids=["gossip", "agent"])
@pytest.mark.parametrize("number", [0, 1], ids=["smaller name", "larger name"])
def test_packets_wait_only_for_gossip(number, with_router, down_s):
    for cluster in map(by_tcp, range(5)):
        clock = cluster.clock

        cluster.restart_gossip(cluster.hosts[number], down_s, with_router=with_router)
        assert not passes(cluster)
        clock.run_until(clock.now + down_s + _NOTICE_S)

        for _ in range(100):
            assert passes(cluster)
            clock.run_until(clock.now + 0.2)
        assert len(cluster.connections) == 1


def test_packets_take_udp_if_it_opens_while_gossip_is_down():
    cluster = by_tcp(1)

    cluster.restart_gossip(cluster.hosts[0], 100, with_router=True)
    cluster.blocked.clear()
    cluster.clock.run_until(cluster.clock.now + 20)

    assert passes(cluster)
    cluster.clock.run_until(cluster.clock.now + 100)
    assert not cluster.connections
