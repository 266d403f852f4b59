"""Which changes of nftables by other programs lead to a round."""

import pytest

from weave_netlink import wire
from weave_netlink.nftables import Kind
from weave_router.core.rules import ruleset
from weave_router.kernel.event_source import Concern
from weave_router.reconcile import kernel_events
from weave_runtime.testing.waiting import eventually

OWN_PORT = 7
COMMENT = wire.text(7, ruleset.FOREIGN_COMMENT)
HOOK = wire.nested(4, wire.u32(1, 2))
OF_PORTMAP = wire.text(2, "CNI-HOSTPORT-DNAT")


@pytest.mark.parametrize(
    ("change", "sender", "is_heard"),
    [
        ((Kind.NEW_ELEMENTS, "weave"), {}, True),
        ((Kind.DELETE_TABLE, "weave"), {"family": 5}, True),
        ((Kind.NEW_ELEMENTS, "weave"), {"family": 2}, False),
        ((Kind.NEW_ELEMENTS, "weave"), {"port": OWN_PORT}, False),
        ((Kind.NEW_ELEMENTS, "kube-proxy"), {}, False),
        ((Kind.NEW_CHAIN, "kube-proxy"), {}, False),
        ((Kind.NEW_CHAIN, "kube-proxy", HOOK), {}, True),
        ((Kind.NEW_CHAIN, "kube-proxy", HOOK), {"port": OWN_PORT}, False),
        ((Kind.DELETE_CHAIN, "kube-proxy", HOOK), {}, True),
        ((Kind.DELETE_RULE, "kube-proxy"), {}, False),
        ((Kind.DELETE_RULE, "kube-proxy", COMMENT), {}, True),
        ((Kind.NEW_RULE, "nat", OF_PORTMAP), {}, True),
        ((Kind.DELETE_RULE, "nat", OF_PORTMAP), {}, False),
    ],
)
async def test_only_changes_that_concern_the_router_are_heard(
    world, monkeypatch, change, sender, is_heard
):
    monkeypatch.setattr(kernel_events, "EVENTS_SETTLE_S", 0)
    monkeypatch.setattr(world.kernel, "nftables_ports", lambda: frozenset({OWN_PORT}))
    async with world.router() as router:
        heard = []
        router.node.signals.kernel_changed.connect(heard.append)

        world.nftables.change(*change, **sender)
        await router.events.keeper.check()
        await router.reconciler.settled()

        assert heard == [Concern.STATE] * is_heard


async def test_a_lost_table_comes_back_at_its_event(world):
    async with world.router() as router:
        await router.events.keeper.check()
        before = world.kernel.firewall.ruleset

        world.kernel.firewall.load("")
        world.nftables.change(Kind.DELETE_TABLE, "weave")

        await eventually(lambda: world.kernel.firewall.ruleset == before)
        await eventually(lambda: router.node.data_path.drift.repairs > 0)
