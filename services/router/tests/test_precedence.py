"""Routes and policy rules of the host that take precedence over ours."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.router.tests.test_plan import BASE, PORT, UPPER, tunnel_route
from services.router.tests.worlds import V4
from weave_model.prefix import Family, Prefix
from weave_router.core.attach import ports
from weave_router.core.changes.diff import Add, Remove, diff
from weave_router.core.encryption import Mode
from weave_router.core.planner import plan
from weave_router.core.planner.overlap import MAIN_PREFERENCE, HostRoute
from weave_router.core.planner.precedence import OWN_TABLE, outranked
from weave_router.core.state import LAST_PREFERENCE, MAIN_TABLE, KernelState, Route, RouteKind, Rule
from weave_router.kernel.host.host_routes import host_routes
from weave_router.kernel.netlink.routes import FoundRoute
from weave_router.kernel.netlink.rules import FoundRule
from weave_router.testing.kernel import FakeKernel

EVERYTHING = Prefix.parse("0.0.0.0/0")
INNER = Prefix.parse("10.41.0.0/16")
SEPARATED = replace(BASE, separated=frozenset({Family.IPV4}))
ENCRYPTED = replace(BASE, options=replace(BASE.options, encryption=Mode.ON))


@pytest.mark.parametrize(
    ("route", "is_first"),
    [
        (HostRoute(UPPER), True),
        (HostRoute(UPPER, metric=100), False),
        (HostRoute(INNER), False),
        (HostRoute(Prefix.parse("10.0.0.0/8")), False),
        (HostRoute(Prefix.parse("10.0.0.0/8"), preference=100), True),
        (HostRoute(EVERYTHING, preference=100), True),
        (HostRoute(INNER, preference=100), False),
    ],
)
def test_outranked_finds_routes_that_take_all_packets_of_a_destination(
    route: HostRoute, is_first: bool
) -> None:
    assert outranked([V4, UPPER], [route]) == ({Family.IPV4} if is_first else set())


def test_diff_adds_routes_to_the_own_table_before_it_removes_old_ones() -> None:
    kernel = FakeKernel()
    kernel.apply(diff(plan.plan(BASE, KernelState()), KernelState()))
    found = kernel.found(())

    operations = diff(plan.plan(SEPARATED, found), found)

    rule = Rule(1, OWN_TABLE, V4)
    moved = replace(tunnel_route(UPPER), table=OWN_TABLE)
    steps = [Add(moved), Add(rule), Remove(tunnel_route(UPPER))]
    assert [operation for operation in operations if operation in steps] == steps


def test_arranged_adds_the_unreachable_route_after_all_pods() -> None:
    link = ports.link(PORT)
    with_pod = replace(SEPARATED, ports=(PORT,))
    rest = Route(V4, RouteKind.UNREACHABLE, OWN_TABLE)

    early = plan.plan(with_pod, KernelState(links=frozenset({link})))
    late = plan.plan(with_pod, replace(early, links=frozenset({link})))

    assert rest not in early.routes
    assert rest in late.routes


def test_arranged_keeps_more_specific_routes_of_the_host_in_force() -> None:
    inputs = replace(SEPARATED, host_routes=frozenset({HostRoute(INNER), HostRoute(UPPER)}))

    thrown = [r for r in plan.plan(inputs, KernelState()).routes if r.kind is RouteKind.THROW]

    assert thrown == [Route(INNER, RouteKind.THROW, OWN_TABLE)]


def test_separated_keeps_the_found_tables_while_the_ring_is_unknown() -> None:
    found = plan.plan(SEPARATED, KernelState())

    kept = plan.plan(replace(BASE, rings=None, paths=None), found)

    assert (kept.routes, kept.rules) == (found.routes, found.rules)


def test_guards_hide_routes_that_are_wider_than_the_range() -> None:
    assert plan.plan(ENCRYPTED, KernelState()).rules == {
        Rule(32765, 0, V4, goto=LAST_PREFERENCE),
        Rule(32765, 0, EVERYTHING, goto=LAST_PREFERENCE, errors_from=V4),
        Rule(LAST_PREFERENCE, MAIN_TABLE, V4, shortest=12),
    }


@pytest.mark.parametrize(
    ("free", "jumps"),
    [(range(1, 100), [99, 99]), (range(101, 32766), [32765, 32765]), (range(32766, 32766), [])],
)
def test_guards_jump_only_between_the_local_and_the_main_table(
    free: range, jumps: list[int]
) -> None:
    found = KernelState(before_main={Family.IPV4: free})

    assert [rule.preference for rule in plan.plan(ENCRYPTED, found).rules if rule.goto] == jumps


def test_guards_of_a_separate_table_follow_a_moved_lookup_of_the_local_table() -> None:
    inputs = replace(ENCRYPTED, separated=SEPARATED.separated)
    found = KernelState(before_main={Family.IPV4: range(101, 32766)})

    assert {rule.preference for rule in plan.plan(inputs, found).rules if rule.goto} == {101}


@pytest.mark.parametrize("mode", [Mode.OFF, Mode.PERMISSIVE])
def test_guards_end_with_the_mode_on(mode: Mode) -> None:
    inputs = replace(BASE, options=replace(BASE.options, encryption=mode))

    assert plan.plan(inputs, plan.plan(ENCRYPTED, KernelState())).rules == set()


@pytest.mark.parametrize("separated", [frozenset(), SEPARATED.separated])
def test_guards_stay_and_move_no_route_while_the_ring_is_unknown(
    separated: frozenset[Family],
) -> None:
    found = plan.plan(replace(ENCRYPTED, separated=separated), KernelState())

    kept = plan.plan(replace(BASE, rings=None, paths=None), found)

    assert (kept.routes, kept.rules) == (found.routes, found.rules)


def found_route(destination: Prefix, table: int) -> FoundRoute:
    return FoundRoute(table, destination, 3, 1, 7, None, onlink=False, source=None, mtu=0)


def test_host_routes_have_the_preference_of_their_rule() -> None:
    main = FoundRule(Family.IPV4, 32766, MAIN_TABLE)
    to_pods = FoundRule(Family.IPV4, 100, 5, destination=V4)
    behind = FoundRule(Family.IPV4, 32800, 6)
    routes = [found_route(EVERYTHING, table) for table in (MAIN_TABLE, 5, 6, 7)]

    found = host_routes(routes, [main, to_pods, behind], {7: "tun0"})

    assert found == [
        HostRoute(EVERYTHING, "tun0"),
        HostRoute(V4, "tun0", preference=100),
        HostRoute(EVERYTHING, "tun0", preference=MAIN_PREFERENCE),
    ]


def test_host_routes_skip_default_routes_that_a_rule_ignores() -> None:
    rule = FoundRule(Family.IPV4, 100, 5, shortest=1)

    assert host_routes([found_route(EVERYTHING, 5)], [rule], {}) == []


def test_host_routes_include_rules_that_reject_packets() -> None:
    rule = FoundRule(Family.IPV4, 100, 0, destination=V4, is_selective=True)

    assert host_routes([], [rule], {}) == [HostRoute(V4, preference=100, is_selective=True)]
