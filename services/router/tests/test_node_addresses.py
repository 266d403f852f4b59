"""Which InternalIPs go into the tunnel, and what the kernel gets for them."""

from dataclasses import replace

import pytest

from services.router.tests.test_plan import BASE, OTHER, THIRD
from services.router.tests.worlds import V4
from weave.gossip.v1 import gossip_pb2
from weave_model.prefix import Family, Prefix
from weave_router.core.planner import plan as planner
from weave_router.core.planner.inputs import Peer, Share
from weave_router.core.planner.overlap import HostRoute
from weave_router.core.planner.peer_path import (
    Cause,
    End,
    Health,
    Path,
    PathKind,
    PathState,
    PeerPath,
)
from weave_router.core.state import LAST_RESORT_TABLE, NODE_TABLE, KernelState
from weave_router.features.node_addresses import problems
from weave_router.features.node_addresses.core import plan
from weave_router.features.node_addresses.core.reach import Answer, Reach
from weave_router.features.node_addresses.core.rules import Rules
from weave_router.node import codec

OWN, HOME = Prefix.parse("10.99.0.1"), Prefix.parse("192.168.2.2")
RELAY = Path(PathKind.RELAY, THIRD)


def path(address=HOME, route=RELAY, state=PathState.ESTABLISHED, **health):
    return PeerPath(
        (address,), (End("vxlan-6784", address),), route, health=Health(state, **health)
    )


def probed(answer, to=None, routes=()):
    """Returns what is known after two probes with this answer."""
    reach, to = Reach(), to or path(is_across_nat=True)
    reach.learn_routes(HostRoute(Prefix.parse(each), "eth0") for each in routes)
    reach.follow({to.underlay[0]: OTHER}, {OTHER: to})
    for now in (0, 10):
        for address in reach.take_due(now, 8):
            reach.learn_answer(address, answer, now)
    return reach


def told(reach):
    return [each.text for each in problems.describe(reach.obstacles(), lambda _: "n2")]


def test_address_at_which_the_tunnel_works_is_not_probed():
    assert probed(Answer.NONE, path(route=Path())).unreached() == set()


def test_global_ipv6_address_is_probed_although_the_tunnel_works_there():
    address = Prefix.parse("2001:db8::2")
    straight = path(address, Path())

    assert probed(Answer.NONE, straight).unreached() == {address}
    assert probed(Answer.NODE, straight).take_due(1e9, 8) == []


@pytest.mark.parametrize("routes", [(), ("0.0.0.0/0",), ("128.0.0.0/1", "192.168.3.0/24")])
def test_silent_address_behind_the_default_route_takes_the_tunnel(routes):
    reach = probed(Answer.NONE, routes=routes)

    assert (reach.unreached(), told(reach)) == ({HOME}, [])


def test_address_at_which_the_peer_answers_stays_on_the_underlay():
    reach = probed(Answer.NODE)

    assert (reach.unreached(), told(reach)) == (set(), [])


@pytest.mark.parametrize(
    ("answer", "address", "routes", "cause"),
    [
        (Answer.NONE, HOME, ["192.168.0.0/16", "192.168.2.0/24"], "network 192.168.2.0/24 on eth0"),
        (Answer.REFUSAL, HOME, [], "another host answers there"),
        (Answer.NONE, Prefix.parse("9.9.9.9"), [], "takes no public IPv4 address"),
    ],
)
def test_address_that_may_belong_to_another_host_stays_and_is_named(answer, address, routes, cause):
    reach = probed(answer, path(address, is_across_nat=True), routes)

    assert reach.unreached() == set()
    assert [text.endswith(cause) for text in told(reach)] == [True]


@pytest.mark.parametrize("answer", [Answer.NONE, Answer.REFUSAL])
def test_broken_path_on_one_lan_is_not_named_a_second_time(answer):
    assert told(probed(answer, path(cause=Cause.NO_ANSWER), ["192.168.2.0/24"])) == []


@pytest.mark.parametrize("state", [PathState.PENDING, PathState.FAILED])
def test_peer_without_a_working_path_is_not_probed(state):
    assert probed(Answer.NONE, path(state=state, is_across_nat=True)).unreached() == set()


def test_failed_tunnel_keeps_its_address_until_the_underlay_answers():
    reach = probed(Answer.NONE, path())

    reach.follow({HOME: OTHER}, {OTHER: path(state=PathState.FAILED)})

    assert reach.unreached() == {HOME}
    assert reach.take_due(11, 8) == [HOME]
    reach.learn_answer(HOME, Answer.NODE, 11)
    assert reach.unreached() == set()


@pytest.mark.parametrize("answer", [Answer.NODE, Answer.REFUSAL])
def test_no_stranger_takes_the_address_of_a_peer_behind_nat_out_of_the_tunnel(answer):
    reach = probed(Answer.NONE, path(is_across_nat=True, is_behind_nat=True))

    reach.learn_answer(HOME, answer, 20)

    assert (reach.unreached(), reach.take_due(1e9, 8)) == ({HOME}, [])


@pytest.mark.parametrize(("is_across_nat", "taken"), [(True, {HOME}), (False, set())])
def test_one_lost_probe_is_enough_only_across_nat(is_across_nat, taken):
    reach = Reach()
    reach.follow({HOME: OTHER}, {OTHER: path(is_across_nat=is_across_nat)})

    reach.learn_answer(HOME, Answer.NONE, 0)

    assert reach.unreached() == taken


@pytest.mark.parametrize(
    ("first", "second", "is_probed"),
    [("192.168.2.2", "fd00:2::2", False), ("fd00:2::2", "192.168.2.2", True)],
)
def test_only_a_tunnel_over_ipv4_shows_one_network_for_both_families(first, second, is_probed):
    """A home may have IPv6 without NAT. A firewall may close IPv6 on purpose."""
    reach, both = Reach(), (Prefix.parse(first), Prefix.parse(second))
    straight = replace(path(both[0], Path()), underlay=both)

    reach.follow(dict.fromkeys(both, OTHER), {OTHER: straight})

    assert reach.take_due(0, 8) == [both[1]] * is_probed


def test_first_probes_come_before_repeated_ones():
    reach, addresses = Reach(), [Prefix.parse(f"192.168.{n}.2") for n in range(3)]
    reach.follow(dict.fromkeys(addresses, OTHER), {OTHER: path()})

    for now, address in zip((0, 10, 20), addresses, strict=True):
        assert reach.take_due(now, 1) == [address]
        reach.learn_answer(address, Answer.NONE, now)


def test_probes_become_rare_and_begin_again_with_another_path():
    reach, times = probed(Answer.NONE), []
    for now in range(11, 3600):
        for address in reach.take_due(now, 8):
            reach.learn_answer(address, Answer.NONE, now)
            times.append(now)

    reach.follow({HOME: OTHER}, {OTHER: path()})

    assert (len(times), times[-1] - times[-2]) == (17, 300)
    assert reach.take_due(3600, 8) == [HOME]


def test_addresses_of_the_former_process_stay_until_a_probe_is_answered():
    reach = Reach([HOME])
    reach.follow({HOME: OTHER}, {OTHER: path(state=PathState.PENDING)})
    assert reach.unreached() == {HOME}

    reach.follow({HOME: OTHER}, {OTHER: path()})
    reach.learn_answer(HOME, Answer.NODE, 0)

    assert reach.unreached() == set()


def test_peer_holds_only_addresses_that_its_node_has():
    message = gossip_pb2.Peer(
        name=str(OTHER),
        underlay_addresses=["192.168.2.2", "10.0.0.53"],
        node_addresses=["192.168.2.2", "192.168.9.9"],
    )

    assert plan.holders([codec.read_peer(message)], [OTHER], [OWN], [V4]) == {HOME: OTHER}


@pytest.mark.parametrize("address", ["10.99.0.1", "10.32.0.9", "fd00:2::2"])
def test_no_peer_holds_an_own_address_one_of_a_pod_or_one_of_another_family(address):
    claimed = (Prefix.parse(address),)

    assert plan.holders([Peer(OTHER, claimed, internal=claimed)], [OTHER], [OWN], [V4]) == {}


@pytest.mark.parametrize(("present", "held"), [([THIRD], {HOME: THIRD}), ([OTHER, THIRD], {})])
def test_address_of_two_peers_goes_only_to_the_one_that_is_left(present, held):
    peers = [Peer(name, (HOME,), internal=(HOME,)) for name in (OTHER, THIRD)]

    assert plan.holders(peers, present, [OWN], [V4]) == held


def share(routed=(Family.IPV4,)):
    third = Prefix.parse("10.99.0.3")
    paths = {**BASE.paths, OTHER: path()}
    return plan.share(Rules((OWN,)), {HOME: OTHER, third: THIRD}, paths, [HOME], routed)


def test_node_relays_only_to_peers_that_it_reaches_itself():
    made = share()

    assert made.sets["nodes_relayed_to4"] == {Prefix.parse("10.99.0.3")}
    assert {(r.table, str(r.gateway)) for r in made.routes} == {(NODE_TABLE, "10.99.0.3/32")}


def test_only_a_node_without_a_default_route_gets_a_last_resort():
    assert {rule.table for rule in share().rules} == {NODE_TABLE}
    assert {rule.table for rule in share(()).rules} == {NODE_TABLE, LAST_RESORT_TABLE}


def test_next_process_finds_the_same_share_and_takes_it_for_no_egress():
    made = share(())
    found = planner.plan(replace(BASE, shares=(made,)), KernelState())

    assert plan.found_share(made.firewall, found) == made
    assert plan.found_share(made.firewall, KernelState()) == Share()
    assert not found.has_egress
