"""The rule of the table for Docker's published ports, which need a plain host."""

import contextlib
from dataclasses import replace

import pytest

from tests.disturbances import judge
from tests.disturbances.disturbances import DISTURBANCES
from tests.disturbances.docker_site import DockerSite
from tests.waiting import wait_until

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(300)]

TABLE = "inet weave-ports"
_LAST_RULE = f"$(nft -a list chain {TABLE} published | grep dnat | tail -1 | sed 's,.* ,,')"
_DAMAGE = {
    "table-flushed": f"nft flush table {TABLE}",
    "table-dormant": f"nft 'add table {TABLE} {{ flags dormant; }}'",
    "chain-deleted": f"nft 'flush chain {TABLE} arriving; delete chain {TABLE} arriving'",
    "chain-drops": f"nft 'add chain {TABLE} sources {{ policy drop; }}'",
    "rule-deleted": f"nft delete rule {TABLE} published handle {_LAST_RULE}",
    # The second change comes during the repair of the first.
    "flush-then-older-ruleset": "nft flush ruleset; nft -f /etc/older.nft",
}
LOSSES = {name: DISTURBANCES[name] for name in ("nftables", "ten-flushes", "older-ruleset")} | {
    name: replace(DISTURBANCES["nftables"], begin=script) for name, script in _DAMAGE.items()
}


@pytest.fixture(scope="module")
def started():
    with contextlib.ExitStack() as stack:
        yield DockerSite(stack)


@pytest.fixture
def site(started, monkeypatch):
    # These promises are those of pods.
    monkeypatch.setattr(judge, "CHECKS", {})
    judge.assert_calm(started)
    return started


def repairs(site):
    return sum("repaired" in line for line in site.node.log("host").splitlines())


def handle(site):
    return site.programs.run(f"nft -a list table {TABLE}").splitlines()[0]


@pytest.mark.parametrize("name", LOSSES)
def test_ports_are_back_and_the_log_has_the_repair(site, name):
    before, rules = repairs(site), site.programs.run(f"nft list table {TABLE}")

    judge.assert_rule(site, [LOSSES[name]])

    assert site.programs.run(f"nft list table {TABLE}") == rules
    wait_until(lambda: repairs(site) > before)


@pytest.mark.parametrize("name", ["iptables-restore", "conntrack"])
def test_ports_work_and_their_table_is_left_alone(site, name):
    before = repairs(site), handle(site)

    judge.assert_rule(site, [DISTURBANCES[name]])

    assert (repairs(site), handle(site)) == before


def test_ports_are_back_while_the_router_is_down(site):
    site.node.kill("router")
    try:
        judge.assert_rule(site, [LOSSES["table-flushed"]])
    finally:
        site.node.launch("router")
        site.node.start("router")
