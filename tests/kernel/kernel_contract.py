"""The contract of `weave_router.kernel.api`. The real kernel and the fake
one pass the same tests."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

import pytest

from tests.kernel.rig import OTHER, OVERLAY, SELF, SWITCHES, THIRD, V4, Rig, inputs
from weave_model.prefix import Family, Prefix
from weave_router.core import state as kernel_state
from weave_router.core.changes.diff import Add, Change, Remove, UpdateSets, diff
from weave_router.core.state import KernelObject, KernelState, Link, LinkKind, Rule, Vxlan

# A policy rule of the router that is no longer planned.
_RULE = Rule(1, 6784, Prefix.parse("10.40.0.0/16"))

_UNREACHABLE = kernel_state.RouteKind.UNREACHABLE


def test_found_is_empty_on_a_fresh_kernel(rig: Rig) -> None:
    found = rig.found()

    assert replace(found, sysctls=frozenset()) == KernelState()


def test_found_returns_the_applied_state(rig: Rig) -> None:
    desired = rig.reconcile(inputs())

    assert diff(desired, rig.found()) == []


def test_apply_changes_everything_for_another_ring(rig: Rig) -> None:
    rig.reconcile(inputs())

    desired = rig.reconcile(inputs(owners=(OTHER, THIRD, SELF, OTHER)))

    assert diff(desired, rig.found()) == []


def test_apply_accepts_an_mtu_too_small_for_ipv6(rig: Rig) -> None:
    """The kernel has no IPv6 on such a device. It would refuse IPv6 addresses and routes there."""
    wide = inputs()
    assert wide.rings is not None
    assert wide.overlay is not None
    options = replace(wide.options, mtu=1200, universes=(V4,))
    ring4 = {Family.IPV4: wide.rings[Family.IPV4]}
    narrow = replace(wide, options=options, rings=ring4, overlay=wide.overlay[:1])

    desired = rig.reconcile(narrow)

    assert diff(desired, rig.found()) == []


def test_apply_restores_the_state_of_an_earlier_ring(rig: Rig) -> None:
    rig.reconcile(inputs())
    first = rig.found()
    rig.reconcile(inputs(owners=(SELF, OTHER, THIRD, THIRD)))

    rig.reconcile(inputs())

    assert rig.found() == first


@pytest.mark.parametrize(
    "change",
    [
        pytest.param(lambda link: replace(link, mtu=1400), id="mtu"),
        pytest.param(lambda link: replace(link, mac=b"\x02\0\0\0\0\x77"), id="mac"),
        pytest.param(
            lambda link: replace(link, vxlan=Vxlan(6784, 6784, Family.IPV4, None, learning=True)),
            id="learning",
        ),
    ],
)
def test_apply_repairs_a_changed_device(rig: Rig, change: Callable[[Link], Link]) -> None:
    desired = rig.reconcile(inputs())
    (tunnel,) = (link for link in desired.links if link.kind is LinkKind.VXLAN)
    wrong = replace(desired, links=desired.links - {tunnel} | {change(tunnel)})
    rig.do(lambda: rig.kernel.apply(diff(wrong, rig.kernel.found(SWITCHES))))
    assert diff(desired, rig.found()) != []

    rig.reconcile(inputs())

    assert diff(desired, rig.found()) == []


def test_apply_continues_after_a_failed_operation(rig: Rig) -> None:
    rig.reconcile(inputs())
    good = kernel_state.Route(Prefix.parse("10.33.0.7"), kernel_state.RouteKind.UNREACHABLE)
    bad = kernel_state.Route(
        Prefix.parse("10.33.0.8"), link="weave", source=Prefix.parse("1.2.3.4")
    )

    failed = rig.do(lambda: rig.kernel.apply([Add(bad), Add(good)]))

    assert [item.operation for item in failed] == [Add(bad)]
    assert good in rig.found().routes


def test_apply_refuses_to_add_an_existing_route(rig: Rig) -> None:
    rig.reconcile(inputs())
    route = kernel_state.Route(Prefix.parse("10.33.0.7"), kernel_state.RouteKind.UNREACHABLE)

    first = rig.do(lambda: rig.kernel.apply([Add(route)]))
    second = rig.do(lambda: rig.kernel.apply([Add(route)]))

    assert (len(first), len(second)) == (0, 1)


def test_apply_removes_routing_rules_of_a_former_range(rig: Rig) -> None:
    desired = rig.reconcile(inputs())
    home = kernel_state.Route(V4.halves()[0], kernel_state.RouteKind.THROW, _RULE.table)
    rig.do(lambda: rig.kernel.apply([Add(home), Add(_RULE)]))
    assert diff(desired, rig.found()) == [Remove(_RULE), Remove(home)]

    rig.reconcile(inputs())
    assert diff(desired, rig.found()) == []


def test_apply_succeeds_when_a_removed_object_is_missing(rig: Rig) -> None:
    desired = rig.reconcile(inputs())
    (entry,) = (x for x in desired.fdb if x.remote == Prefix.parse("10.99.0.2"))
    neighbour = next(iter(desired.neighbours))
    address = next(x for x in desired.addresses if x.prefix == OVERLAY[0])
    gone: list[KernelObject] = [entry, neighbour, address, _RULE]
    gone += [x for x in desired.routes if x.destination == V4]
    removals = [Remove(what) for what in gone]

    assert rig.do(lambda: rig.kernel.apply(removals)) == []
    assert rig.do(lambda: rig.kernel.apply(removals)) == []


def test_changing_a_setting_succeeds_when_its_device_has_gone(rig: Rig) -> None:
    """The device of a pod that ends goes at any time after the kernel was read."""
    path = "net/ipv4/conf/vethwepl-gone/forwarding"
    change = Change(kernel_state.Sysctl(path, "0"), kernel_state.Sysctl(path, "1"))

    assert rig.do(lambda: rig.kernel.apply([change])) == []


def test_removing_a_route_keeps_a_route_of_another_device(rig: Rig) -> None:
    """The route of another device may have replaced the known one."""
    rig.reconcile(inputs())
    there = kernel_state.Route(Prefix.parse("10.33.0.7"), link="weave")
    rig.do(lambda: rig.kernel.apply([Add(there)]))

    for other in (replace(there, link="vxlan-6784"), replace(there, link="", kind=_UNREACHABLE)):
        rig.do(partial(rig.kernel.apply, [Remove(other)]))

    assert there in rig.found().routes


def test_changing_a_route_replaces_it(rig: Rig) -> None:
    desired = rig.reconcile(inputs())
    (old,) = (r for r in desired.routes if r.key == (254, V4.halves()[1]))
    new = replace(old, mtu=1300)

    rig.do(lambda: rig.kernel.apply([Change(old, new)]))

    assert [r for r in rig.found().routes if r.key == old.key] == [new]


def test_new_ruleset_keeps_the_elements_of_sets(rig: Rig) -> None:
    desired = rig.reconcile(inputs())

    hidden = replace(inputs(), options=replace(inputs().options, exposed=False))
    rig.reconcile(hidden)

    found = rig.found()
    assert found.ruleset != desired.ruleset
    assert found.sets == desired.sets


def test_is_hidden_follows_the_rules(rig: Rig) -> None:
    assert not rig.kernel.is_hidden()
    for exposed in (False, True):
        rig.reconcile(replace(inputs(), options=replace(inputs().options, exposed=exposed)))

        assert rig.kernel.is_hidden() is not exposed


def test_valid_elements_are_added_when_others_are_refused(rig: Rig) -> None:
    rig.reconcile(inputs())
    good = frozenset(Prefix.parse(f"10.99.0.{number}") for number in range(70, 80))
    bad = frozenset({Prefix.parse("fd99::77")})
    old = frozenset({Prefix.parse("10.99.0.2")})
    update = UpdateSets(removed={"peers4": old}, added={"peers4": good | bad, "no_such_set4": good})

    failed = rig.do(lambda: rig.kernel.apply([update]))

    elements = rig.found().sets["peers4"]
    assert good <= elements
    assert not elements & (bad | old)
    assert UpdateSets(added={"peers4": bad}) in [item.operation for item in failed]


def test_reset_removes_all_objects_of_the_router(rig: Rig) -> None:
    rig.reconcile(inputs())
    rig.attach(rig.record())

    left = rig.do(rig.kernel.reset)

    assert left == []
    assert replace(rig.found(), sysctls=frozenset()) == KernelState()


def test_fill_gives_a_set_exactly_these_keys_and_needs_no_table(rig: Rig) -> None:
    rig.do(lambda: rig.kernel.fill({"taken_udp": {b"\0\x35"}}))
    rig.reconcile(inputs())
    assert not rig.do(lambda: rig.kernel.noted("taken_udp"))

    for keys in ({b"\0\x35", b"\0\x7b"}, {b"\0\x7b", b"\1\0"}):
        rig.do(lambda keys=keys: rig.kernel.fill({"taken_udp": keys}))

        assert rig.do(lambda: rig.kernel.noted("taken_udp")).keys() == keys
    rig.reconcile(inputs())
    assert rig.do(lambda: rig.kernel.noted("taken_udp")).keys() == keys
