"""The service host restores the table of the published ports, which it writes with `nft -f`."""

import asyncio
import functools
import socket
import subprocess
from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest

from tests.kernel.namespaces import netns
from weave.host.v1.state_pb2 import Port
from weave_host import programs
from weave_host.jobs import Jobs
from weave_host.network import Item
from weave_host.ports import Ports
from weave_model.errors import NotReady
from weave_nftables.monitor import Monitor
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import eventually

pytestmark = pytest.mark.kernel

HOST, CONTAINER = "192.0.2.1", "10.32.0.2"
ITEM = Item(host_interface="lo", attachment={"addresses": [CONTAINER]})
PUBLISHED = [(ITEM, [Port(protocol="udp", host_port=5300, port=53)])]
DELETE = "delete table inet weave-ports"


def in_namespace(test):
    """Runs a coroutine, with its threads and programs, in a new network namespace."""

    @functools.wraps(test)
    def run(**fixtures):
        with netns("ports") as space:
            space.run("sh", "-ec", f"ip link set lo up; ip address add {HOST}/32 dev lo")
            space.call(lambda: asyncio.run(test(**fixtures)))

    return run


def output(*argv):
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout


@asynccontextmanager
async def published():
    with Monitor() as monitor:
        ports = Ports(monitor)
        task = asyncio.create_task(ports.keeper.run())
        try:
            await ports.arrange(PUBLISHED)
            yield ports
        finally:
            await cancel_until_done(task)
            await ports.arrange([])


@in_namespace
async def test_own_writes_cause_no_repair():
    async with published() as ports:
        assert await ports.keeper.check() == []

        output("nft", DELETE)

        await eventually(lambda: ports.keeper.repairs)
        assert await ports.keeper.check() == []
        assert (ports.keeper.repairs, ports.keeper.changed_at) == (1, None)


@in_namespace
async def test_change_between_a_write_and_its_snapshot_is_repaired(monkeypatch):
    real = programs.run

    async def write_and_damage(*argv, stdin):
        monkeypatch.setattr(programs, "run", real)
        await real(*argv, stdin=stdin)
        output("nft", "flush chain inet weave-ports published")

    monkeypatch.setattr(programs, "run", write_and_damage)

    async with published() as ports:
        await eventually(lambda: ports.keeper.repairs)

        assert f"dnat ip to {CONTAINER}:53" in output("nft", "list ruleset")


@in_namespace
async def test_saved_ruleset_does_not_publish_a_former_port():
    async with published() as ports:
        saved = output("nft", "list ruleset")
        await ports.arrange([])

        output("nft", saved)

        await eventually(lambda: ports.keeper.repairs)
        assert not output("nft", "list ruleset")


@in_namespace
async def test_udp_flow_that_began_without_the_rules_is_forgotten():
    output("nft", "table ip t { chain c { type filter hook output priority 0; ct state new; }; }")
    async with published() as ports:
        output("nft", DELETE)
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.sendto(b"", (HOST, 5300))
        assert "dport=5300" in output("conntrack", "-L")

        await eventually(lambda: ports.keeper.repairs)

        assert "dport=5300" not in output("conntrack", "-L")


@in_namespace
async def test_refusal_of_conntrack_causes_no_repair(monkeypatch):
    async with published() as ports:
        await ports.arrange([])
        monkeypatch.setattr("weave_host.ports._forget_flows", Mock(side_effect=OSError("refused")))
        with pytest.raises(OSError, match="refused"):
            await ports.arrange(PUBLISHED)

        async with asyncio.timeout(10):
            await ports.keeper.check()

        assert not ports.keeper.repairs


@in_namespace
async def test_failing_repair_is_a_problem_until_it_works(monkeypatch):
    async with published() as ports:
        jobs = Jobs(Mock(start=lambda _, work: work.close()))
        jobs.keep("ports", ports.keeper)
        with monkeypatch.context() as refusing:
            refusing.setattr(programs, "run", Mock(side_effect=NotReady("no memory")))

            output("nft", DELETE)

            await eventually(jobs.problems)
            assert jobs.problems() == ["cannot restore the published ports: no memory"]
        await eventually(lambda: ports.keeper.repairs)
        assert not jobs.problems()
