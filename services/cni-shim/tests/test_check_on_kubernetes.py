"""CRI-O forgets the address of a pod whose CHECK fails, so only a difference may fail it."""

from __future__ import annotations

import pytest

from weave.router.v1.router_pb2 import CheckResponse
from weave_cni_shim.requests import kubelet
from weave_cni_shim.testing.exec_socket import KEY, host, node, run, server
from weave_cni_shim.testing.host import Host, Outcome
from weave_cni_shim.testing.node import Node
from weave_model.errors import DomainError, NotReady, TimedOut

__all__ = ["host", "node", "server"]

SUCCESS = Outcome(0, b"", b"")
IPAM, ROUTER = "ipam.lookup:before", "router.check:before"


@pytest.fixture(autouse=True)
def _kubernetes(host: Host) -> None:
    kubelet.tell_executable(host.run_dir, is_kubernetes=True)


async def test_check_succeeds_without_a_daemon(host: Host) -> None:
    assert await run(host, "CHECK") == SUCCESS


@pytest.mark.parametrize("command", ["ADD", "GC"])
async def test_other_commands_fail_without_a_daemon(host: Host, command: str) -> None:
    assert (await run(host, command)).body["code"] == 11


@pytest.mark.usefixtures("server")
@pytest.mark.parametrize("error", [NotReady("no answer"), TimedOut("no answer")])
@pytest.mark.parametrize("away", [[IPAM], [ROUTER], [IPAM, ROUTER]])
async def test_check_succeeds_when_a_service_does_not_answer(
    host: Host, node: Node, away: list[str], error: DomainError
) -> None:
    added = await run(host, "ADD")
    node.stage.errors.update(dict.fromkeys(away, error))

    assert await run(host, "CHECK", prevResult=added.body) == SUCCESS


@pytest.mark.usefixtures("server")
@pytest.mark.parametrize(
    ("away", "details"),
    [(IPAM, "mtu: expected 1450, found none"), (ROUTER, "no address is recorded")],
)
async def test_check_fails_when_the_other_service_finds_a_difference(
    host: Host, node: Node, away: str, details: str
) -> None:
    added = await run(host, "ADD")
    node.ipam.held.clear()
    node.router.ports[KEY].differences = [CheckResponse.Difference(kind="mtu", expected="1450")]
    node.stage.errors[away] = NotReady("no answer")

    failure = (await run(host, "CHECK", prevResult=added.body)).body

    assert (failure["code"], failure["details"]) == (102, details)


@pytest.mark.usefixtures("server")
async def test_check_on_a_plain_host_needs_the_services(host: Host, node: Node) -> None:
    added = await run(host, "ADD")
    kubelet.tell_executable(host.run_dir, is_kubernetes=False)
    node.stage.errors[ROUTER] = NotReady("no answer")

    assert (await run(host, "CHECK", prevResult=added.body)).body["code"] == 11
