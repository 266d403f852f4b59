"""Each table of router, npc and host comes back. The test finds the tables in the kernel."""

import contextlib
import re
import time
from pathlib import Path

import pytest

from tests.disturbances.docker_site import DockerSite
from tests.disturbances.promises import EGRESS
from tests.disturbances.site import Site
from tests.lab import chart_values
from tests.lab.spaces import host
from tests.waiting import wait_until
from weave_netlink.transactions import TransactionSocket
from weave_router.kernel.firewall import objects

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(300)]

_MANUAL = Path(__file__).parents[2] / "docs" / "host.md"
DOCUMENTED = set(re.findall(r"`((?:inet|netdev|ip6?) weave[\w-]*)`", _MANUAL.read_text()))
OF_DOCKER = {"inet weave-ports"}


def kubernetes_node(stack):
    site = Site(stack, "plain")
    chart_values.put(site.lab, egress=EGRESS, record="*")
    return site.node, DOCUMENTED - OF_DOCKER


def docker_host(stack):
    return DockerSite(stack).node, OF_DOCKER


def tables(space):
    return set(
        re.findall(r"^table (\w+ weave.*)", space.run("nft", "list", "tables"), re.MULTILINE)
    )


def content(space, table):
    """Without counters and elements, which traffic changes, and in any order of the objects."""
    listed = space.run("nft", "--stateless", "--terse", f"list table {table}", check=False)
    return sorted(re.findall(r"^\t(\w.*?)^\t}", listed, re.MULTILINE | re.DOTALL))


@pytest.mark.parametrize("start", [kubernetes_node, docker_host])
def test_each_table_comes_back_after_its_removal(start):
    with contextlib.ExitStack() as stack:
        node, expected = start(stack)
        space = host(node)
        wait_until(lambda: expected <= tables(space) <= DOCUMENTED, state=lambda: tables(space))

        for table in sorted(tables(space) & DOCUMENTED):
            assert_comes_back(space, table)

        # A keeper that takes its own writes for foreign ones never rests.
        with space.call(TransactionSocket) as kernel:
            wait_until(lambda: rests(kernel), 15)


def rests(kernel):
    before = objects.generation(kernel)
    time.sleep(1)
    return objects.generation(kernel) == before


def assert_comes_back(space, table):
    before = content(space, table)
    assert before

    space.run("nft", f"delete table {table}")

    wait_until(
        lambda: content(space, table) == before,
        # Shorter than each interval, so only the kernel's event can bring it back.
        3,
        state=lambda: (table, set(before) ^ set(content(space, table))),
    )
