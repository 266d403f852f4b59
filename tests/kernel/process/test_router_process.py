"""The router as a process: privileges, attach, crash and reset."""

from __future__ import annotations

import asyncio
import shutil
import time
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import grpc
import pytest

from tests.kernel.namespaces import Netns, netns
from tests.kernel.router_process import RouterProcess
from tests.kernel.stand_ins import Facts
from tests.kernel.tracking import Tracking
from weave.router.v1 import router_pb2 as pb
from weave_model.attachment import NODE_CONTAINER_ID
from weave_model.prefix import Prefix
from weave_router.core.rules.connections import Connection

if TYPE_CHECKING:
    pass
from tests.kernel.process.running import (
    attach,
    attachment,
    facts,
    key,
    node,
    pod,
    root,
    routes,
    running,
    until,
)

__all__ = ["facts", "node", "pod", "root"]
pytestmark = pytest.mark.kernel


async def test_router_attaches_a_pod_with_only_its_capabilities(
    node: Netns, pod: Netns, root: Path, facts: Facts
) -> None:
    async with running(node, root, facts) as (router, stub):
        answer = await attach(stub, attachment(pod))

        assert answer.mtu == 1450
        assert answer.host_interface.startswith("vethwepl")
        assert pod.ping("10.32.0.1")
        assert node.ping("10.32.0.2")
        assert pod.ping("10.99.0.2")
        assert "Our name is 02:00:00:00:00:01" in router.log
        assert router.stop() == 0


async def test_prepared_port_is_closed_until_activate(
    node: Netns, pod: Netns, root: Path, facts: Facts
) -> None:
    async with running(node, root, facts) as (_, stub):
        await stub.Prepare(pb.PrepareRequest(attachment=attachment(pod)))

        assert not pod.ping("10.32.0.1", count=1)
        assert not node.ping("10.32.0.2", count=1)

        await stub.Activate(pb.ActivateRequest(key=key(), generation=7))
        assert pod.ping("10.32.0.1")


async def test_prepare_with_activate_opens_the_port(
    node: Netns, pod: Netns, root: Path, facts: Facts
) -> None:
    async with running(node, root, facts) as (_, stub):
        request = pb.PrepareRequest(attachment=attachment(pod), activate=True)
        answer = await stub.Prepare(request)

        assert answer.activated
        assert pod.ping("10.32.0.1")
        assert node.ping("10.32.0.2")


async def test_activate_of_an_older_generation_is_aborted(
    node: Netns, pod: Netns, root: Path, facts: Facts
) -> None:
    async with running(node, root, facts) as (_, stub):
        await stub.Prepare(pb.PrepareRequest(attachment=attachment(pod)))

        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await stub.Activate(pb.ActivateRequest(key=key(), generation=6))

        assert caught.value.code() is grpc.StatusCode.ABORTED
        assert not pod.ping("10.32.0.1", count=1)


async def test_detach_is_idempotent(node: Netns, pod: Netns, root: Path, facts: Facts) -> None:
    async with running(node, root, facts) as (_, stub):
        await attach(stub, attachment(pod))

        first = await stub.Detach(pb.DetachRequest(key=key(), netns_path=pod.path))
        second = await stub.Detach(pb.DetachRequest(key=key()))

        assert (first.detached, second.detached) == (True, False)
        assert not pod.succeeds("ip", "link", "show", "eth0")
        assert "10.32.0.2" not in node.run("nft", "list", "set", "inet", "weave", "bindings4")


async def test_new_pod_inherits_no_connection_of_its_address(
    node: Netns, pod: Netns, root: Path, facts: Facts
) -> None:
    """The router has only its own capabilities here."""
    address, outside, us = map(Prefix.parse, ("10.32.0.2", "192.0.2.1", "10.99.0.1"))
    former = Connection(address, outside, outside, us)
    others = replace(former, source=Prefix.parse("10.32.0.3"), reply_destination=outside)
    seen = Tracking(node)
    async with running(node, root, facts) as (router, stub):
        await attach(stub, attachment(pod))
        for connection in (former, others):
            seen.track(connection)
        await stub.Detach(pb.DetachRequest(key=key()))
        await attach(stub, attachment(pod, container="c2"))

        assert seen.tracked() & {former, others} == {others}
        assert "connections" not in router.log


async def test_router_restores_attachments_after_a_crash(
    node: Netns, pod: Netns, root: Path, facts: Facts
) -> None:
    async with running(node, root, facts) as (router, stub):
        await attach(stub, attachment(pod))
        router.kill()
        shutil.rmtree(root / "state")
        router.prepare()
        router.start()
        started = time.monotonic()
        await router.ready(stub)
        duration = time.monotonic() - started

        listed = await stub.ListAttachments(pb.ListAttachmentsRequest())

        assert duration < 10
        own, item = listed.items
        assert own.attachment.key.container_id == NODE_CONTAINER_ID
        assert own.attachment.addresses == ["10.32.0.1/32"]
        assert item.attachment.key == key()
        assert item.state == pb.ATTACHMENT_STATE_ACTIVE
        assert item.attachment.netns_path == pod.path
        assert pod.ping("10.32.0.1")
        check = await stub.Check(pb.CheckRequest(key=key()))
        assert list(check.differences) == []


async def test_reset_restores_the_host(node: Netns, pod: Netns, root: Path, facts: Facts) -> None:
    def dump() -> list[str]:
        listings = [("link",), ("addr",), ("route", "show", "table", "all"), ("rule",)]
        listings.append(("neigh", "show", "nud", "permanent"))
        found = [node.run("ip", *words) for words in listings]
        found += [node.run("ip", "-6", *words) for words in listings[2:]]
        return [*found, node.run("nft", "list", "ruleset")]

    node.run("ping", "-c", "1", "10.99.0.2")
    before = dump()
    async with running(node, root, facts) as (_, stub):
        await attach(stub, attachment(pod))
        answer = await stub.Reset(pb.ResetRequest())

        assert "net.ipv4.ip_forward=1" in answer.left
        status = await stub.GetStatus(pb.GetStatusRequest())
        assert not status.ready
    assert dump() == before


async def test_router_exits_when_its_range_overlaps_a_route_of_the_host(
    node: Netns, root: Path, facts: Facts
) -> None:
    node.run("ip", "route", "add", "10.40.0.0/16", "via", "10.99.0.2")
    router = RouterProcess(node, root)
    router.prepare()
    router.start()
    assert router.process is not None

    status = router.process.wait(20)

    assert status == 1
    assert "Network 10.32.0.0/12 overlaps with existing route 10.40.0.0/16 on host" in router.log


async def test_router_lists_the_mtu_that_it_chose(
    node: Netns, pod: Netns, root: Path, facts: Facts
) -> None:
    async with running(node, root, facts) as (_, stub):
        prepared = await attach(stub, attachment(pod))

        listed = await stub.ListAttachments(pb.ListAttachmentsRequest())

        assert listed.items[1].attachment.mtu == prepared.mtu > 0


async def test_router_releases_a_removed_sandbox(node: Netns, root: Path, facts: Facts) -> None:
    async with running(node, root, facts) as (_, stub):
        with netns("short-lived") as pod:
            link = (await attach(stub, attachment(pod))).host_interface

        async with asyncio.timeout(5):
            await until(lambda: not node.succeeds("ip", "link", "show", link))

        listed = await stub.ListAttachments(pb.ListAttachmentsRequest())
        own, item = listed.items
        assert own.sandbox_exists
        assert not item.sandbox_exists
        assert item.state == pb.ATTACHMENT_STATE_BROKEN
        gone = await stub.Detach(pb.DetachRequest(key=key()))
        assert gone.detached


async def test_restart_without_ipam_and_gossip_keeps_all_routes(
    node: Netns, pod: Netns, root: Path, facts: Facts
) -> None:
    async with running(node, root, facts) as (router, stub):
        await attach(stub, attachment(pod))
        before = routes(node)
        router.kill()

    # The fakes ended with the block above.
    router.start()
    try:
        async with router.stub() as stub:
            await router.ready(stub)
            assert routes(node) == before
            assert pod.ping("10.32.0.1")
            with netns("late") as late:
                await attach(stub, attachment(late, "10.32.0.3", "c2"))
                assert late.ping("10.32.0.2")
    finally:
        router.kill()
