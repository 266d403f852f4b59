"""The router asks gossip for a TCP path only if no UDP port of a peer answers."""

import pytest

from services.router.tests.encryption import KEY, PEER, path, tell_endpoint
from services.router.tests.played_paths import B, C, Rig
from services.router.tests.worlds import NAMES
from weave.gossip.v1 import gossip_pb2
from weave_router.core.encryption import Mode
from weave_router.core.paths.effects import FindTcpPath
from weave_router.core.paths.path_choice import Reach
from weave_router.core.planner.peer_path import Transport
from weave_router.core.planner.underlay_search import TcpPath
from weave_runtime.testing.waiting import eventually


def without_udp(*peers, **options):
    rig = Rig(Mode.ON, **options)
    rig.wireguard.behind_tcp.update(peers)
    return rig


def test_nothing_is_asked_for_where_udp_works():
    rig = without_udp()

    rig.run(30)

    assert rig[B].transport is Transport.WIREGUARD
    assert not rig.sent(FindTcpPath)


async def test_driver_gets_the_path_from_gossip(world):
    class Gossip:
        async def FindTcpPath(self, request, timeout):  # noqa: N802 - the name of the RPC
            asked.append(request)
            return gossip_pb2.FindTcpPathResponse(local_port=40000)

    asked, world.gossip = [], Gossip()
    world.kernel.wireguard.answering.add(KEY)
    world.kernel.wireguard.behind_tcp.add(KEY)
    async with world.router(encryption=Mode.ON) as router:
        router.node.mesh.learn_present([PEER])
        tell_endpoint(router, Mode.ON)
        await eventually(lambda: path(router).transport is Transport.TCP)

    assert asked[0] == gossip_pb2.FindTcpPathRequest(peer=str(PEER), port=6785)
    assert world.kernel.wireguard.tunnels["weave-wg"][KEY].tcp == TcpPath(40000)


def test_packets_go_back_to_udp_even_while_gossip_dials_another_peer():
    """gossip has ended the path already, so packets are lost until the router knows it."""
    rig = without_udp(B, C)
    del rig.tcp[C]
    rig.until(lambda: rig[B].transport is Transport.TCP)

    rig.tcp[B] = TcpPath(0, is_udp_open=True)

    rig.until(lambda: rig[B].transport is Transport.WIREGUARD, 5)
    assert rig.wireguard.tunnels["weave-wg"][B].tcp is None
    assert rig[B].health.is_encrypted


def test_only_a_broken_path_gets_a_successor():
    rig = without_udp(B)
    rig.run(10)
    assert rig.sent(FindTcpPath)[-1].only_existing

    rig.cut(B)

    rig.until(lambda: not rig.sent(FindTcpPath)[-1].only_existing)


@pytest.mark.parametrize("relay", ["is gone", "takes TCP"])
def test_relay_is_better_than_tcp_until_it(relay):
    rig = without_udp()
    rig.cut(C)
    rig.tell(reaches={B: Reach()})
    rig.until(lambda: rig[C].transport is Transport.RELAY)
    rig.wireguard.behind_tcp.add(C)
    rig.run(30)
    assert not rig.sent(FindTcpPath)

    if relay == "is gone":
        rig.tell(reaches={})
    else:
        rig.wireguard.behind_tcp.add(B)

    rig.until(lambda: C in {each.peer for each in rig.sent(FindTcpPath)})


def test_peer_that_was_offline_is_looked_for_by_udp_first():
    rig = without_udp(B)
    rig.tell(present=frozenset())
    rig.run(60)

    rig.tell(present=frozenset({B}))
    rig.run(15)
    assert not rig.sent(FindTcpPath)

    rig.until(lambda: rig.sent(FindTcpPath), 15)


@pytest.mark.parametrize(("name", "opens"), [(NAMES[0], [True, True]), (NAMES[4], [False, True])])
def test_only_one_of_two_nodes_opens_a_path_at_first(name, opens):
    """With two paths, both nodes could change endpoints again and again."""
    rig = without_udp(B, name=name)
    rig.tcp[B] = None

    rig.run(6)

    assert [not each.only_existing for each in rig.sent(FindTcpPath)] == opens


def dials(rig):
    return [each for each in rig.sent(FindTcpPath) if not each.only_existing]


@pytest.mark.parametrize("name", [NAMES[0], NAMES[4]])
def test_path_that_has_ended_is_dialled_before_a_probe_is_lost(name):
    rig = without_udp(B, name=name)
    rig.run(10)
    rig.effects.clear()

    rig.tcp[B] = None

    rig.until(lambda: dials(rig), 1.5)


def test_dials_get_rare_if_the_path_does_not_come_back():
    rig = without_udp(B)
    rig.run(10)
    rig.tcp[B] = None
    rig.run(100)
    rig.effects.clear()

    rig.run(35)

    assert 8 <= len(dials(rig)) <= 10
