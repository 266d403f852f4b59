"""Kernel events that make the router check again."""

from __future__ import annotations

from dataclasses import replace

import pytest

from weave_model.prefix import Prefix
from weave_netlink import addresses, wire
from weave_netlink.wire import Message, Request
from weave_router.core import naming
from weave_router.core.state import Address, Link, LinkKind, Neighbour, Route, Rule
from weave_router.kernel.event_source import Concern
from weave_router.kernel.host.events import RouteEvents
from weave_router.kernel.netlink import links, neighbours, routes, rules

OWN_PORT, OTHER_PORT = 77, 78
EVERYTHING = Concern.STATE | Concern.UPLINKS | Concern.OVERLAPS
BRIDGE = Link("weave", LinkKind.BRIDGE, naming.GATEWAY_MAC, 1450, up=False)
ROUTE = Route(Prefix.parse("10.40.0.0/13"), link="vxlan-6784")
ADDRESS = Address("weave", Prefix.parse("10.32.0.1"))
NEIGHBOUR = Neighbour("weave", ADDRESS.prefix, b"\2" * 6)
RANGES = (Prefix.parse("10.32.0.0/12"), Prefix.parse("fd00:32::/48"))
EVENTS = RouteEvents(
    frozenset({OWN_PORT}),
    lambda: {"weave": 5},
    lambda name: BRIDGE if name == "weave" else None,
    lambda: RANGES,
)


def message(request: Request, kind: int = 0, port: int = OTHER_PORT) -> Message:
    """A request as the kernel reports it afterwards."""
    return Message(kind or request.kind, 0, 0, port, request.payload)


def foreign(destination: str) -> Request:
    """A route of the host."""
    return routes.on_link(9, Prefix.parse(destination), "")


def test_address_of_an_uplink_counts_also_after_a_direct_route_was_written():
    """The writer has looked up the index of the uplink, so it is among the known ones."""
    events = replace(EVENTS, indexes=lambda: {"weave": 5, "eth0": 6})

    assert events.judge([message(address(6))]) == Concern.UPLINKS


def address(index: int) -> Request:
    return addresses.add(index, ADDRESS.prefix, link_scope=False, subject="")


@pytest.mark.parametrize(
    ("event", "concern"),
    [
        (message(routes.add(ROUTE, 9), routes.RTM_DELROUTE), Concern.STATE),
        (message(foreign("10.40.0.0/13")), EVERYTHING),
        (message(foreign("10.0.0.0/8")), EVERYTHING),
        (message(foreign("fc00::/7")), EVERYTHING),
        (message(foreign("fd00:32::7:0/112")), EVERYTHING),
        (message(foreign("10.99.0.0/16")), Concern.UPLINKS),
        (message(foreign("0.0.0.0/0")), Concern.UPLINKS),
        (message(rules.add(Rule(1, 2, Prefix.parse("10.32.0.0/12")))), EVERYTHING),
        (message(address(5)), Concern.STATE),
        (message(address(6)), Concern.UPLINKS),
        (message(neighbours.set_neighbour(NEIGHBOUR, 5)), Concern.STATE),
        (message(neighbours.set_neighbour(NEIGHBOUR, 6)), Concern.NOTHING),
        (message(links.create(BRIDGE)), Concern.NOTHING),
        (message(links.create(replace(BRIDGE, mtu=1300))), Concern.STATE),
        (message(links.create(BRIDGE), links.RTM_DELLINK), Concern.STATE),
        (message(links.create(replace(BRIDGE, name="vethweplnew"))), Concern.PORT),
        (message(links.create(replace(BRIDGE, name="eth0"))), Concern.UPLINKS),
        (Message(80, 0, 0, 0, bytes(4) + wire.u32(1, 0xFFFFFFFF)), Concern.STATE),
        (Message(80, 0, 0, 0, bytes(4) + wire.u32(1, 5)), Concern.STATE),
        (Message(80, 0, 0, 0, bytes(4) + wire.u32(1, 6)), Concern.NOTHING),
        # Another program limits the traffic of a device.
        (Message(36, 0, 0, OTHER_PORT, bytes(20)), Concern.QUEUES),
        (Message(45, 0, 0, OTHER_PORT, bytes(20)), Concern.QUEUES),
    ],
)
def test_judge_returns_the_check_that_foreign_events_require(
    event: Message, concern: Concern
) -> None:
    assert EVENTS.judge([event]) == concern


# Events of any kind, made from the request that caused them.
POD = replace(BRIDGE, name="vethwepl1")


@pytest.mark.parametrize(
    ("told", "expected", "in_doubt"),
    [
        # An attach: a bare link first, then the requested one.
        ([(replace(POD, mtu=1500), 16), (POD, 16)], POD, False),
        # A link that is checked before its attach has finished.
        ([(replace(POD, mtu=1500), 16)], POD, True),
        # A detach. The router has forgotten the link before the check.
        ([(POD, 17)], None, False),
        # Another program removed it.
        ([(POD, 17)], POD, True),
        # Another program created one with our name.
        ([(POD, 16)], None, True),
    ],
)
def test_is_in_doubt_until_a_pod_link_is_as_expected(
    told: list[tuple[Link, int]], expected: Link | None, in_doubt: bool
) -> None:
    known: dict[str, Link] = {}
    events = RouteEvents(frozenset(), dict, known.get)
    for link, kind in told:
        assert events.judge([message(links.create(link), kind)]) == Concern.PORT
    if expected:
        known[expected.name] = expected

    assert events.is_in_doubt(is_busy=lambda _: True) is False
    assert events.is_in_doubt() is in_doubt
    assert events.is_in_doubt() is False


def test_is_in_doubt_when_a_living_pod_loses_an_object() -> None:
    known = {POD.name: POD}
    events = RouteEvents(frozenset(), lambda: {POD.name: 9}, known.get)
    gone = message(neighbours.set_neighbour(NEIGHBOUR, 9), neighbours.RTM_DELNEIGH)

    assert events.judge([gone]) == Concern.PORT
    assert events.is_in_doubt()
    events.judge([gone])
    known.clear()
    assert not events.is_in_doubt()


def test_judge_ignores_our_own_changes() -> None:
    own = message(routes.add(ROUTE, 9), routes.RTM_DELROUTE, OWN_PORT)

    assert EVENTS.judge([own]) == Concern.NOTHING


@pytest.mark.parametrize("group", [naming.POD_GROUP, naming.TUNNEL_GROUP])
def test_judge_reports_a_foreign_device_in_our_groups(group: int) -> None:
    planted = replace(BRIDGE, name="evil", group=group)

    assert Concern.STATE in EVENTS.judge([message(links.create(planted), 16)])
    assert Concern.STATE not in EVENTS.judge([message(links.create(replace(planted, group=0)), 16)])
