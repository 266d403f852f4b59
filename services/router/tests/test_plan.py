"""The planner derives routes from ring, peers and attachments only."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

import pytest
from hypothesis import given

from services.router.tests.worlds import NAMES, SELF, V4, V6, inputs
from weave_model.prefix import Family, Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_router.core import naming
from weave_router.core.attach import ports
from weave_router.core.changes.diff import Remove, diff
from weave_router.core.encryption import Mode
from weave_router.core.mtu import tunnel_mtu
from weave_router.core.planner import plan, switches
from weave_router.core.planner.inputs import Inputs, Options, Peer
from weave_router.core.planner.peer_path import Path, PathKind
from weave_router.core.state import (
    MAIN_TABLE,
    Accept,
    Blocker,
    Element,
    KernelState,
    Link,
    Route,
    RouteKind,
    Rule,
    Sysctl,
)
from weave_router.testing.kernel import FakeKernel
from weave_router.testing.paths import with_path, with_peers, with_wireguard

OTHER, THIRD = NAMES[1], NAMES[2]
LOWER, UPPER = V4.halves()
OWN = Prefix.parse("10.32.0.1")
BASE = Inputs(
    options=Options(SELF, (Prefix.parse("10.99.0.1"),), 1450, (V4,)),
    overlay=(OWN,),
    rings={Family.IPV4: RingView(V4, (OwnedBlock(LOWER, SELF), OwnedBlock(UPPER, OTHER)))},
)
PEERS = [Peer(n, (Prefix.parse(f"10.99.0.{i}"),)) for i, n in enumerate(NAMES[1:3], 2)]
BASE = with_peers(BASE, PEERS)
PORT = ports.Port(
    "vethweplaaaaaaa", "weave/c/eth0", b"\x0a\x20\0\0\0\2", (Prefix.parse("10.32.0.2"),), 1450, True
)


def routes(of: Inputs, found: KernelState | None = None) -> frozenset[Route]:
    return plan.plan(of, found or KernelState()).routes


def relayed_blocks(of: Inputs, found: KernelState | None = None) -> frozenset[Element]:
    return plan.plan(of, found or KernelState()).sets["relayed4"]


def tunnel_route(block: Prefix, hop: str = "10.99.0.2") -> Route:
    gateway = Prefix.parse(hop)
    return Route(block, link="vxlan-6784", gateway=gateway, onlink=True, source=OWN)


def test_plan_routes_blocks_to_their_owner_and_the_rest_nowhere() -> None:
    assert routes(BASE) == {tunnel_route(UPPER), Route(V4, RouteKind.UNREACHABLE)}


def test_encrypted_tunnel_takes_the_family_of_a_range() -> None:
    """Inside WireGuard it ends at an overlay address."""
    own, other = (tuple(map(Prefix.parse, (f"fd99::{n}", f"10.99.0.{n}"))) for n in (1, 2))
    clear = with_peers(
        replace(BASE, options=replace(BASE.options, underlay=own)), [Peer(OTHER, other)]
    )
    options = replace(clear.options, encryption=Mode.ON, wireguards=("weave-wg",))

    assert tunnel_route(UPPER) not in routes(clear)
    assert tunnel_route(UPPER) in routes(
        with_peers(replace(clear, options=options), [Peer(OTHER, other)])
    )


def test_process_that_encrypts_gets_packets_without_vxlan() -> None:
    options = replace(BASE.options, wireguards=("weave-wg",), encrypts_by_process=True)
    encrypting = with_wireguard(
        replace(BASE, options=options), {OTHER: (Prefix.parse("10.40.0.1"),)}
    )
    relayed = with_path(encrypting, OTHER, route=Path(PathKind.RELAY, via=THIRD))

    assert Route(UPPER, link="weave-wg", source=OWN, mtu=1450) in routes(encrypting)
    assert tunnel_route(UPPER, hop="10.99.0.3") in routes(relayed)


@pytest.mark.parametrize("is_ipv6_tunnel", [False, True])
def test_ipv6_overlay_address_has_a_route_into_wireguard_only_as_a_tunnel_end(
    is_ipv6_tunnel: bool,
) -> None:
    ends = Prefix.parse("10.40.0.1"), Prefix.parse("fd00:32:8000::1")
    own = (*BASE.options.underlay, Prefix.parse("fd99::1"))
    other = (Prefix.parse("10.99.0.2"), *[Prefix.parse("fd99::2")] * is_ipv6_tunnel)
    options = replace(BASE.options, wireguards=("weave-wg",), underlay=own)
    inputs = with_peers(replace(BASE, options=options), [Peer(OTHER, other)])
    inputs = with_wireguard(inputs, {OTHER: ends})

    inside = {route.destination for route in routes(inputs) if route.link == "weave-wg"}

    assert inside == set(ends if is_ipv6_tunnel else ends[:1])


def test_plan_rejects_transit_to_a_relayed_peer() -> None:
    relayed = with_path(BASE, OTHER, route=Path(PathKind.RELAY, via=THIRD))

    assert tunnel_route(UPPER, hop="10.99.0.3") in routes(relayed)
    assert relayed_blocks(relayed) == {UPPER}
    assert relayed_blocks(BASE) == frozenset()


def test_diff_rejects_transit_before_the_relay_is_used() -> None:
    found = plan.plan(BASE, KernelState())
    relayed = plan.plan(with_path(BASE, OTHER, route=Path(PathKind.RELAY, via=THIRD)), found)

    def steps(desired: KernelState, found: KernelState) -> list[str]:
        return [type(operation).__name__ for operation in diff(desired, found)]

    assert steps(relayed, found) == ["UpdateSets", "Change"]
    assert steps(found, relayed) == ["Change", "UpdateSets"]


def test_diff_removes_rules_and_routes_of_a_former_range() -> None:
    found = plan.plan(BASE, KernelState())
    rule = Rule(1, 6784, Prefix.parse("10.40.0.0/16"))
    home = Route(LOWER, RouteKind.THROW, 6784)
    former = replace(found, rules=frozenset({rule}), routes=found.routes | {home})

    assert diff(plan.plan(BASE, former), former) == [Remove(rule), Remove(home)]


def test_plan_uses_no_tunnel_for_a_direct_peer() -> None:
    direct = with_path(BASE, OTHER, route=Path(PathKind.DIRECT, link="eth0", mtu=1500))
    expected = Route(UPPER, link="eth0", gateway=Prefix.parse("10.99.0.2"), source=OWN, mtu=1500)

    assert expected in routes(direct)


def test_plan_keeps_ipv6_of_a_direct_peer_in_the_tunnel() -> None:
    lower, upper = V6.halves()
    ring = RingView(V6, (OwnedBlock(lower, SELF), OwnedBlock(upper, OTHER)))
    direct = Path(PathKind.DIRECT, link="eth0", mtu=1500, tunnel_mtu=1300)
    both = with_path(replace(BASE, rings={Family.IPV6: ring}), OTHER, route=direct)
    (route,) = (r for r in routes(both) if r.destination == upper)

    assert (route.link, route.mtu) == ("vxlan-6784", 1300)


def test_plan_makes_a_peer_without_a_path_unreachable() -> None:
    nowhere = with_path(BASE, OTHER, route=Path(PathKind.NONE))

    assert routes(nowhere) == {Route(V4, RouteKind.UNREACHABLE)}


def test_plan_makes_a_peer_with_our_address_unreachable() -> None:
    """The peer was this machine before it lost its state."""
    former = with_peers(BASE, (Peer(OTHER, BASE.options.underlay),))

    assert routes(former) == {Route(V4, RouteKind.UNREACHABLE)}


def test_plan_has_no_unreachable_route_when_one_peer_owns_everything() -> None:
    all_theirs = replace(BASE, rings={Family.IPV4: RingView(V4, (OwnedBlock(V4, OTHER),))})

    assert routes(all_theirs) == {tunnel_route(V4)}


def test_plan_drops_all_objects_of_a_pod_without_a_link() -> None:
    found = KernelState(links=frozenset({ports.link(PORT)}))
    with_pod = replace(BASE, ports=(PORT,))

    assert Route(PORT.addresses[0], link=PORT.link, source=OWN) in routes(with_pod, found=found)
    assert routes(with_pod) == routes(BASE)


def test_plan_keeps_the_route_of_a_pod_when_a_peer_owns_its_address() -> None:
    found = KernelState(links=frozenset({ports.link(PORT)}))
    blocks = (OwnedBlock(PORT.addresses[0], OTHER), OwnedBlock(UPPER, OTHER))
    wanted = replace(BASE, ports=(PORT,), rings={Family.IPV4: RingView(V4, blocks)})

    (route,) = (r for r in routes(wanted, found=found) if r.destination == PORT.addresses[0])

    assert route.link == PORT.link


def test_plan_gives_a_closed_port_only_a_neighbour() -> None:
    found = KernelState(links=frozenset({ports.link(PORT)}))
    desired = plan.plan(replace(BASE, ports=(replace(PORT, open=False),)), found)

    assert {n.link for n in desired.neighbours} == {PORT.link, "vxlan-6784"}
    assert not {r for r in desired.routes if r.link == PORT.link}
    assert desired.sets["bindings4"] == frozenset()


def test_plan_keeps_the_found_state_of_unknown_inputs() -> None:
    found = plan.plan(BASE, KernelState())
    blind = replace(BASE, overlay=None, rings=None, paths=None)

    assert diff(plan.plan(blind, found), found) == []


def test_plan_removes_a_forgotten_port_while_ring_and_peers_are_unknown() -> None:
    found = KernelState(links=frozenset({ports.link(PORT)}))
    found = plan.plan(replace(BASE, ports=(PORT,)), found)
    blind = replace(BASE, rings=None, paths=None)

    assert not {r for r in routes(blind, found=found) if r.link == PORT.link}


def test_plan_gives_ipv6_peers_their_own_device() -> None:
    underlay = (Prefix.parse("10.99.0.1"), Prefix.parse("fd99::1"))
    options = replace(
        BASE.options, underlay=underlay, tunnel_mtus={Family.IPV4: 1450, Family.IPV6: 1430}
    )
    peer = Peer(OTHER, (Prefix.parse("fd99::2"),))
    desired = plan.plan(with_peers(replace(BASE, options=options), (peer,)), KernelState())
    (route,) = (r for r in desired.routes if r.key == (MAIN_TABLE, UPPER))
    mtus = {link.name: link.mtu for link in desired.links}

    assert (route.link, route.gateway) == ("vxlan6-6784", naming.tunnel_link_local(OTHER))
    assert mtus == {"weave": 1450, "vxlan-6784": 1450, "vxlan6-6784": 1430}


def test_plan_adds_one_rule_to_foreign_chains_where_it_helps() -> None:
    chains = [Accept("ip", "filter", "FORWARD"), Accept("ip", "early", "FORWARD")]
    blockers = frozenset({Blocker(chains[0], 0), Blocker(chains[1], -150)})
    found = KernelState(blockers=blockers)
    desired = plan.plan(BASE, found)

    assert desired.accepts == frozenset(chains[:1])
    assert "chain marks" in desired.ruleset


def test_plan_adds_a_rule_to_a_chain_that_dropped_a_test_packet() -> None:
    chains = [Accept("ip", "wall", "forward"), Accept("ip", "early", "forward")]
    found = KernelState(forward_chains=frozenset({Blocker(chains[0], 0), Blocker(chains[1], -150)}))
    gone = Accept("ip", "gone", "forward")
    desired = plan.plan(replace(BASE, refusing=frozenset({*chains, gone})), found)

    assert desired.accepts == frozenset(chains[:1])
    assert "chain marks" in desired.ruleset


@pytest.mark.parametrize(("family", "expected"), [(Family.IPV4, 1450), (Family.IPV6, 1430)])
def test_tunnel_mtu_subtracts_the_headers(family: Family, expected: int) -> None:
    assert tunnel_mtu(family, 1500) == expected


@given(inputs())
def test_plan_has_no_two_objects_with_one_key(wanted: Inputs) -> None:
    desired = plan.plan(wanted, _with_pods(wanted))

    for kind in ("links", "addresses", "routes", "rules", "neighbours", "fdb", "sysctls"):
        objects = getattr(desired, kind)
        assert len({item.key for item in objects}) == len(objects)


@given(inputs())
def test_plan_never_has_overlapping_prefixes_in_a_set(wanted: Inputs) -> None:
    sets = plan.plan(wanted, KernelState()).sets

    for elements in sets.values():
        prefixes = sorted(e for e in elements if isinstance(e, Prefix))
        assert not [pair for pair in pairwise(prefixes) if pair[0].overlaps(pair[1])]


@pytest.mark.slow
@given(inputs(), inputs())
def test_diff_leads_from_any_state_to_the_plan(before: Inputs, after: Inputs) -> None:
    """Any state is reachable from any other in one round, with operations that a kernel accepts."""
    kernel = FakeKernel()
    for wanted in (before, after):
        for port in wanted.ports:
            kernel.objects.setdefault((Link, port.link), ports.link(port))
            kernel.sandboxes.ends.setdefault(port.link, ("/gone", "eth0"))
        found = kernel.found(_SWITCHES)
        operations = diff(plan.plan(wanted, found), found)
        assert kernel.apply(operations) == []
        found = kernel.found(_SWITCHES)
        assert diff(plan.plan(wanted, found), found) == []


@pytest.mark.parametrize(("of_all", "wanted"), [("0", "0"), ("1", "2"), ("2", "2"), (None, "2")])
def test_plan_sets_rp_filter_of_tunnels_for_any_general_value(
    of_all: str | None, wanted: str
) -> None:
    """The larger value counts. If the value for all devices is 0, the kernel needs no lookup."""
    path = "net/ipv4/conf/all/rp_filter"
    options = BASE.options
    assert path in switches.paths(options)
    found = KernelState(sysctls=frozenset([Sysctl(path, of_all)] if of_all else []))

    planned = frozenset(switches.wanted(options, found))

    assert Sysctl("net/ipv4/conf/vxlan-6784/rp_filter", wanted) in planned
    assert path not in {switch.path for switch in planned}


_SWITCHES = (
    "net/ipv4/ip_forward",
    "net/ipv6/conf/all/forwarding",
    "net/ipv6/conf/vxlan-6784/disable_ipv6",
    "net/ipv6/conf/vxlan6-6784/disable_ipv6",
    "net/ipv4/conf/vxlan-6784/rp_filter",
    "net/ipv4/conf/vxlan6-6784/rp_filter",
)


def _with_pods(wanted: Inputs) -> KernelState:
    return KernelState(links=frozenset(ports.link(port) for port in wanted.ports))


def test_port_stays_isolated_while_its_link_is_gone() -> None:
    isolated = replace(BASE, ports=(replace(PORT, subnets=(Prefix.parse("10.32.0.0/24"),)),))
    with_link = plan.plan(isolated, KernelState(links=frozenset({ports.link(PORT)})))

    assert "from_subnet" in with_link.ruleset
    assert plan.plan(isolated, KernelState()).ruleset == with_link.ruleset
