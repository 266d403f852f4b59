"""Packets for a peer's overlay address take a relay, although its tunnel ends at that address."""

from dataclasses import replace

from services.router.tests.test_plan import BASE, OTHER, OWN, THIRD
from services.router.tests.worlds import V4
from weave_model.prefix import Prefix
from weave_router.core.encryption import Mode
from weave_router.core.paths.path_choice import Reach, cut_off
from weave_router.core.planner import plan
from weave_router.core.planner.peer_path import Path, PathKind
from weave_router.core.state import MAIN_TABLE, RELAY_TABLE, KernelState, Rule
from weave_router.testing.paths import with_path, with_wireguard

END = Prefix.parse("10.40.0.0")
OPTIONS = replace(BASE.options, encryption=Mode.PERMISSIVE, wireguards=("weave-wg",))
ENCRYPTED = with_wireguard(
    replace(BASE, options=OPTIONS), {OTHER: (END,), THIRD: (Prefix.parse("10.44.0.0"),)}
)
RELAYED = with_path(ENCRYPTED, OTHER, route=Path(PathKind.RELAY, THIRD))


def ways_to_end(inputs, found=None):
    state = plan.plan(inputs, found or KernelState())
    routes = (each for each in state.routes if each.destination == END)
    return {(r.table, r.link, r.gateway, r.source) for r in routes}, state.rules


def test_cluster_without_a_broken_tunnel_has_no_rule():
    assert ways_to_end(ENCRYPTED) == ({(MAIN_TABLE, "weave-wg", None, OWN)}, frozenset())


def test_address_of_a_relayed_peer_has_a_second_route_to_the_relay():
    routes, rules = ways_to_end(RELAYED)

    assert routes == {
        (MAIN_TABLE, "weave-wg", None, OWN),
        (RELAY_TABLE, "vxlan-6784", Prefix.parse("10.99.0.3"), OWN),
    }
    assert rules == {Rule(32764, RELAY_TABLE, V4)}


def test_possible_relay_sends_to_that_address_in_vxlan():
    named = cut_off({THIRD: Reach({OTHER: 0})})

    routes, _ = ways_to_end(replace(ENCRYPTED, cut_off=named))

    assert (RELAY_TABLE, "vxlan-6784", Prefix.parse("10.99.0.2"), OWN) in routes


def test_narrow_tunnel_cuts_no_peer_off_but_a_list_that_is_too_long_does():
    assert cut_off({THIRD: Reach({OTHER: 1300})}) == set()
    assert cut_off({THIRD: Reach(complete=False)}) == {THIRD}


def test_routes_and_rule_stay_while_the_paths_are_unknown():
    found = plan.plan(RELAYED, KernelState())

    assert ways_to_end(replace(RELAYED, paths=None, rings=None), found) == ways_to_end(RELAYED)
