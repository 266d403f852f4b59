"""What the status and `why` say in a cluster with a public node, a home and a shop."""

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.lab.encryption.encrypted_lab import start
from tests.lab.sites.sites import Site, internal_ips, lab_with_sites
from tests.waiting import wait_until
from weave_lab import Lab, Node
from weave_lab.command import check

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(400)]

SITES = HOME, SHOP = Site(201, 2, ["n2"]), Site(202, 3, ["n3", "n4"])
PATIENCE_S = 90
METRICS = "127.0.0.1:6784"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with lab_with_sites("t-st-nat", SITES, 4) as made:
        for node in made.nodes():
            node.add_pod("a")
        yield made


def weave(node: Node, *words: str) -> str:
    done = node.exec(["weave", *words])
    return done.stdout + done.stderr


def problems(node: Node) -> str:
    entries = json.loads(weave(node, "report"))["ProblemList"]
    return "\n".join(f"{each['Cause']}. {each['Remedy']}" for each in entries)


def relayed(node: Node) -> dict[str, int]:
    page = node.exec(["curl", "-sSf", f"http://{METRICS}/metrics"]).stdout
    found = re.findall(r'^weave_paths_relayed{reason="(\w+)"} (\d+)', page, re.MULTILINE)
    return {reason: int(count) for reason, count in found}


def wait_for_problem(node: Node, pattern: str) -> None:
    wait_until(lambda: re.search(pattern, problems(node)), PATIENCE_S, state=lambda: problems(node))


def wait_until_clean(lab: Lab) -> None:
    def all_problems() -> str:
        return "".join(map(problems, lab.nodes()))

    wait_until(lambda: not all_problems(), PATIENCE_S, state=all_problems)


@contextmanager
def dropped(enter: list[str], family: str, match: str) -> Iterator[None]:
    """A gateway drops these packets on their way through it."""
    chain = f"chain c {{ type filter hook forward priority -1; {match} drop; }}"
    check([*enter, "nft", "-f", "-"], stdin=f"table {family} fault {{\n{chain}\n}}")
    try:
        yield
    finally:
        check([*enter, "nft", "delete", "table", family, "fault"])


def test_relay_between_two_sites_is_no_problem(lab: Lab) -> None:
    wait_until_clean(lab)

    n2 = lab.node("n2")
    assert [node.exec(["weave", "status"]).returncode for node in lab.nodes()] == [0] * 4
    assert relayed(n2) == {"nat": 2, "fault": 0}
    assert relayed(lab.node("n3")) == {"nat": 1, "fault": 0}
    assert not re.search("failed|retrying", weave(n2, "status"))
    lines = weave(n2, "status", "connections")
    assert re.search(r"relayed .*\(n3\).* via=\S+\(n1\) \(both nodes are behind NAT\)", lines)
    assert not re.search("failed|retry", lines)


def test_why_names_nat_as_the_reason_for_the_relay(lab: Lab) -> None:
    pods = (lab.node(name).pod("a").address for name in ("n2", "n3"))

    said = weave(lab.node("n2"), "why", *pods)

    assert "packets reach n3 through n1, because both nodes are behind NAT" in said
    assert "the connection works" in said


def test_why_finds_the_closed_port_of_a_node_behind_nat(lab: Lab) -> None:
    n2 = lab.node("n2")
    target = internal_ips(lab.node("n3"), SITES)[0]

    wait_until(lambda: "refuses connections" in weave(n2, "why", "n2", target, "9"), PATIENCE_S)

    for source in (n2.pod("a").address, "n2"):
        said = weave(n2, "why", source, target, "9")

        assert "packets reach n3 through n1, because both nodes are behind NAT" in said
        assert "refuses connections: nothing listens there" in said


@pytest.mark.parametrize("name", ["n1", "n2"])
def test_status_is_clean_again_after_a_restart(lab: Lab, name: str) -> None:
    node = lab.node(name)
    for service in ("router", "gossip"):
        node.kill(service)

    start(node)

    wait_until(lambda: relayed(lab.node("n2")) == {"nat": 2, "fault": 0}, PATIENCE_S)
    wait_until_clean(lab)


def test_relay_within_one_site_is_a_fault(lab: Lab) -> None:
    n3 = lab.node("n3")
    with dropped(SHOP.enter(lab), "bridge", "meta l4proto udp"):
        wait_until(lambda: relayed(n3) == {"nat": 1, "fault": 1}, PATIENCE_S)

        assert "path to n4: no answer through the tunnel. Open UDP" in problems(n3)
    wait_until_clean(lab)


def test_without_encryption_each_node_names_nat(lab: Lab) -> None:
    assert lab.node("n1").exec(["weave", "encryption", "set", "off"]).returncode == 0

    nat = "NAT stands between the nodes, and only encrypted traffic passes NAT. Set encryption=on"
    for name, other in (("n1", "n2"), ("n2", "n1"), ("n2", "n3")):
        wait_for_problem(lab.node(name), f"path to {other}: {nat}")
    wait_for_problem(lab.node("n2"), "no peer answers through the tunnel: NAT stands between")
    assert "n4" not in problems(lab.node("n3"))
    pods = (lab.node(name).pod("a").address for name in ("n3", "n2"))
    assert "encryption=on" in weave(lab.node("n3"), "why", *pods)
