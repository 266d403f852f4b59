"""The router keeps what a pod or an operator has changed in a sandbox."""

from __future__ import annotations

from multiprocessing.connection import wait

import pytest

from tests.kernel.linux.pods import repair, second_network, shown
from tests.kernel.namespaces import Netns, netns
from tests.kernel.rig import Rig, inputs
from tests.waiting import wait_until
from weave_router.attach.pod_ports import pod_link
from weave_router.core.attach import sandbox
from weave_router.kernel.event_source import Concern

pytestmark = pytest.mark.kernel

# Changes of a pod or a plugin to the routes of its sandbox, as `ip` commands.
CHANGES = {
    "by another interface": ["route replace default via 192.168.77.1 dev net1"],
    "of another metric": [
        "route add default via 169.254.1.1 dev eth0 metric 50",
        "route del default metric 0",
    ],
    "in another table": [
        "route add default via 169.254.1.1 dev eth0 table 100",
        "route del default",
    ],
    "that refuses": ["route replace blackhole default"],
    "in two halves": [
        "route add 0.0.0.0/1 dev net1",
        "route add 128.0.0.0/1 dev net1",
        "route del default",
    ],
    "by another interface for IPv6": ["-6 route replace default via fe80::77 dev net1"],
}


@pytest.mark.parametrize("default", CHANGES)
def test_repair_keeps_a_default_route_set_in_the_pod(rig: Rig, pod: Netns, default: str) -> None:
    rig.reconcile(inputs())
    record = rig.attach(rig.record())
    second_network(pod)
    for command in CHANGES[default]:
        pod.run("ip", *command.split())
    before = shown(pod)

    repair(rig, record)

    assert shown(pod) == before


@pytest.mark.parametrize("has_route", [True, False])
def test_separate_interface_does_not_replace_a_default_route_set_in_the_pod(
    rig: Rig, pod: Netns, *, has_route: bool
) -> None:
    """A VPN client may end without its route. Packets must not bypass the VPN then."""
    rig.reconcile(inputs())
    record = rig.attach(rig.record())
    second_network(pod)
    pod.run("ip", "route", "replace", "default", "via", "192.168.77.1", "dev", "net1")
    if not has_route:
        pod.run("ip", "route", "del", "default")

    rig.do(lambda: rig.kernel.separate(pod_link(record, record.routes), rig.sandbox))

    answer = pod.run("ip", "route", "get", "203.0.113.1", "from", "10.32.0.2")
    own = pod.run("ip", "route", "get", "203.0.113.1", check=False)
    assert "dev eth0" in answer
    assert own.split()[2:5:2] == (["192.168.77.1", "net1"] if has_route else [])


def test_repair_keeps_settings_made_in_the_pod(rig: Rig, pod: Netns) -> None:
    rig.reconcile(inputs())
    record = rig.attach(rig.record())
    for words in (
        "link set eth0 mtu 1300",
        "addr add 10.9.9.9/24 dev eth0",
        "neigh replace 169.254.1.1 lladdr 02:00:00:00:00:01 dev eth0",
        "route add 203.0.113.0/24 via 169.254.1.1",
    ):
        pod.run("ip", *words.split())
    before = shown(pod)

    repair(rig, record)

    assert shown(pod) == before


def test_repair_recognises_a_renamed_interface(rig: Rig, pod: Netns) -> None:
    rig.reconcile(inputs())
    record = rig.attach(rig.record())
    for words in ("link set eth0 down", "link set eth0 name inner", "link set inner up"):
        pod.run("ip", *words.split())

    repair(rig, record)

    wanted = sandbox.sandbox(record.attachment, record.mtu, record.routes)
    found = rig.do(lambda: rig.kernel.inspect(rig.sandbox, record.link))
    assert sandbox.differences(wanted, found) == []
    assert [link["ifname"] for link in pod.ip_json("link")] == ["lo", "inner"]


def test_repair_keeps_an_interface_in_a_bridge(rig: Rig, pod: Netns) -> None:
    """Virtual machines in pods are connected in this way."""
    rig.reconcile(inputs())
    record = rig.attach(rig.record())
    pod.run(*["ip", "link", "add", "br0", "type", "bridge"])
    pod.run(*["ip", "link", "set", "eth0", "master", "br0"])
    pod.run(*["ip", "addr", "flush", "dev", "eth0"])
    before = shown(pod)[:-1]

    repair(rig, record)

    # The move removes the neighbour entry. A VRF needs it, and a bridge does not.
    assert shown(pod)[:-1] == before


def test_repair_keeps_an_interface_in_another_namespace(rig: Rig, pod: Netns) -> None:
    rig.reconcile(inputs())
    record = rig.attach(rig.record())
    with netns("inner") as inner:
        pod.run("ip", "link", "set", "eth0", "netns", inner.name)

        repair(rig, record)

        found = rig.do(lambda: rig.kernel.inspect(rig.sandbox, record.link))
        assert found == sandbox.SandboxFound(is_elsewhere=True)
        assert [link["ifname"] for link in pod.ip_json("link")] == ["lo"]


@pytest.mark.parametrize("family", ["-4", "-6"])
def test_sandbox_events_report_changed_routing_rules(rig: Rig, pod: Netns, family: str) -> None:
    source = rig.do(lambda: rig.kernel.sandbox_events(rig.sandbox, None))
    try:
        pod.run("ip", family, "rule", "add", "pref", "7", "table", "main")

        assert wait([source.fileno()], 5)
        assert Concern.STATE in source.read()
    finally:
        source.close()


def test_picture_of_a_new_pod_does_not_change_by_itself(rig: Rig, pod: Netns) -> None:
    """The tests above compare two pictures."""
    rig.reconcile(inputs())
    rig.attach(rig.record())

    first = shown(pod)
    wait_until(lambda: not pod.run("ip", "-6", "addr", "show", "tentative"))

    assert shown(pod) == first
