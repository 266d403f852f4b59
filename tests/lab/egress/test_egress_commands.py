"""`status egress`, `why` and the check of `kubectl weave`, with real routers and a real server."""

import json

import pytest

from tests.lab.egress import egress_lab
from tests.lab.egress.egress_lab import FIRST, PORT, hold, wait_for_gateways
from tests.lab.encryption.encrypted_lab import wire
from tests.lab.lab_agents import LabAgents
from tests.lab.sharing import borrowed
from tests.waiting import wait_until
from weave_cli.cluster.status import summaries
from weave_cli.cluster.verdicts import Result, egress_addresses

pytestmark = pytest.mark.lab

# `why` takes 198.51.100.1 for `outside`, and tries no connection to it.
SERVER = "198.51.100.7", "2001:db8:1::7"


@pytest.fixture(scope="module")
def running(egress_nodes):
    with borrowed(egress_nodes) as made:
        for node in made.nodes():
            node.add_pod(f"pay-{node.name}")
        made.node("n1").add_pod("other")
        for address in SERVER:
            wire(made).add_loopback_address(address)
        with egress_lab.outside(made):
            yield made


@pytest.fixture
def lab(running):
    """n2 is the gateway."""
    hold(running.node("n2"), FIRST)
    for node in running.nodes():
        wait_for_gateways(node, ["n2", "n2"])
    yield running
    for node in running.nodes():
        for address, length in zip(FIRST, (32, 64), strict=True):
            node.exec(["ip", "address", "del", f"{address}/{length}", "dev", "eth0"])
    # Otherwise the next test could take the former gateway for the new one.
    for node in running.nodes():
        wait_for_gateways(node, ["", ""])


def run(lab, node, *words):
    done = lab.node(node).exec(["weave", *map(str, words)])
    print("$ weave", *words, f"\n{done.stdout}{done.stderr}")
    return done.returncode, done.stdout


def checked(lab):
    verdict = egress_addresses(summaries(LabAgents(lab)), is_wanted=True)
    print(verdict)
    return verdict


def wait_for_fault(lab, text):
    wait_until(lambda: text in "\n".join(checked(lab).details), 30)


def test_status_has_address_gateway_and_pods(lab):
    _, text = run(lab, "n1", "status", "egress")
    [entry] = json.loads(run(lab, "n1", "status", "egress", "-ojson")[1])["router"]["egress"]

    assert f"address  {FIRST[0]} on n2\n" in text
    assert f"gateway  IPv6: n2, as {FIRST[1]}\n" in text
    assert "pods     default/pay-n1 on this node" in text
    assert tuple(each["address"] for each in entry["gateways"]) == FIRST
    assert checked(lab).result is Result.PASSED


@pytest.mark.parametrize("node", ["n1", "n2"])
def test_verify_finds_no_difference(lab, node):
    assert run(lab, node, "verify")[0] == 0


@pytest.mark.parametrize("family", [0, 1])
@pytest.mark.parametrize(("node", "gateway"), [("n1", "n2"), ("n2", "this node")])
def test_why_names_gateway_and_address(lab, node, gateway, family):
    status, text = run(lab, node, "why", f"default/pay-{node}", SERVER[family], PORT)

    assert f"leaves as {FIRST[family]}; the gateway is {gateway}\n" in text
    assert (status, text.splitlines()[-1]) == (0, "No fault was found: the connection works.")
    assert "note " not in text


@pytest.mark.parametrize("ends", [("default/other", SERVER[0]), ("default/pay-n1", "n2")])
def test_why_names_no_gateway_for_other_traffic(lab, ends):
    status, text = run(lab, "n1", "why", *ends)

    assert (status, " egress " in text) == (0, False)


def test_why_points_to_the_gateway_that_drops_the_packets(lab):
    rule = f"chain c {{ type filter hook forward priority 0; ip daddr {SERVER[0]} drop; }}"
    lab.node("n2").exec(["nft", f"table ip other {{ {rule}; }}"])

    status, text = run(lab, "n1", "why", "default/pay-n1", SERVER[0], PORT)
    lab.node("n2").exec(["nft", "delete table ip other"])

    assert status == 1
    assert text.splitlines()[-1].startswith("Check that n2 reaches it")


def test_missing_gateway_is_found_by_all_commands(lab):
    hold(lab.node("n2"), FIRST, "del")
    wait_for_gateways(lab.node("n1"), ["", ""])

    for destination in (*SERVER, "outside"):
        status, text = run(lab, "n1", "why", "default/pay-n1", destination, PORT)

        assert (status, text.count("STOP")) == (1, 1)
        assert "fails: default/pay-* leaves only with an egress address, and has no gateway" in text
    assert "IPv4: NONE, no node has" in run(lab, "n1", "status", "egress")[1]
    wait_for_fault(lab, "no gateway for IPv4")


def test_check_finds_an_address_on_two_nodes(lab):
    hold(lab.node("n1"), FIRST)

    wait_for_fault(lab, f"{FIRST[0]} is on n1, n2")


def test_check_finds_a_gateway_that_a_node_does_not_reach(lab):
    other = lab.node("n2").layout
    sources = f"ip saddr {other.address} drop; ip6 saddr {other.address6} drop"
    rule = f"chain c {{ type filter hook input priority -10; {sources}; }}"
    lab.node("n1").exec(["nft", f"table inet other {{ {rule}; }}"])
    try:
        wait_for_fault(lab, f"n2 has {FIRST[0]}, but is not reached from n1")
        run(lab, "n1", "status", "egress")
    finally:
        lab.node("n1").exec(["nft", "delete table inet other"])
