"""A minute after the install, pods work, or the first problem names the cause. All that worked
before still works, and a cleanup without the agents leaves nothing of ours."""

import os
import re
import sys
from ipaddress import ip_address, ip_network

import pytest

from tests.first_contacts.site import MINUTE_S, site
from tests.first_contacts.states import STATES
from tests.waiting import wait_until

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

# The other entries are variants of these.
EACH_PUSH = ("k3s", "weave-net", "pods-without-network", "wide-routes-and-pod-cidr")


def cases(names):
    # Each has a lab of its own, so any worker may take it.
    return [pytest.param(name, marks=pytest.mark.xdist_group(f"contact-{name}")) for name in names]


@pytest.mark.parametrize("name", cases(EACH_PUSH))
def test_first_contact(name):
    judge(STATES[name])


@pytest.mark.parametrize("name", cases(name for name in STATES if name not in EACH_PUSH))
def test_other_first_contact(name):
    judge(STATES[name])


def test_cleanup_with_the_wrong_port_spares_weave_net():
    with site(f"t-contact-{os.getpid()}", {}, STATES["weave-net"].host) as made:
        STATES["weave-net"].prepare(made)
        made.on_all("ip route add unreachable 10.200.0.0/16 proto 84")
        before = made.snapshot()

        ended = made.nodes[0].exec([sys.executable, "-m", "weave_router.cleanup"])

        assert made.changes(before) == []
        assert (ended.returncode, "--port" in ended.stdout) == (1, True)


def judge(state):
    with site(f"t-contact-{os.getpid()}", dict(state.variables), state.host) as made:
        state.prepare(made)
        assert made.failing_probes() == []
        before = made.snapshot()

        made.install()

        if state.cause:
            for node in made.nodes:
                made.wait_until_named(node, state.cause)
        is_untouched = state.cause and not state.takes_over
        if is_untouched:
            assert made.changes(before) == []
            assert_agents_stay_up(made)
        if state.remedy:
            state.remedy(made)
        if state.remedy or not state.cause:
            assert_pods_work(made, state)
        assert made.failing_probes() == []

        made.clean_up()

        changes = made.changes(before)
        if is_untouched and not state.remedy:
            assert changes == []
        else:
            # The Job removes the marks of Nodes, and a runtime the namespaces of pods.
            ours = r"n\d (?!Node|namespaces)\w+ new: .*(weave|vxlan|vethwe|\"84\")"
            assert [
                line for line in changes if re.match(ours, line.replace("/weave-lab", ""))
            ] == []
        assert made.failing_probes() == []


def assert_agents_stay_up(made):
    for node in made.nodes:
        assert all(map(node.service_process, ("gossip", "ipam", "router", "npc", "cni-shim")))
        for path, status in (("healthz", "200"), ("readyz", "503")):
            asked = ["curl", "-so/dev/null", "-w%{http_code}", f"127.0.0.1:6788/{path}"]
            assert node.exec(asked).stdout == status


def assert_pods_work(made, state):
    addresses = [address for pod in made.working_pods() for address in pod.addresses]
    assert made.held.isdisjoint(addresses)
    if state.ranges:
        ranges = list(map(ip_network, state.ranges.split(",")))
        assert len(addresses) == 2 * len(ranges)
        assert all(any(ip_address(each) in cidr for cidr in ranges) for each in addresses), (
            addresses
        )

    def listed():
        return " ".join(f"{p['Cause']}. {p['Remedy']}" for p in made.problems(made.nodes[0]))

    if state.warning:
        wait_until(lambda: re.search(state.warning, listed()), MINUTE_S, state=listed)
    elif state.ranges:
        wait_until(lambda: not listed(), MINUTE_S, state=listed)
