"""The gRPC client of the router: its messages, and when it reports the router as impaired."""

from __future__ import annotations

from typing import Any

import grpc
import pytest

from weave.router.v1 import router_pb2
from weave.types.v1 import types_pb2
from weave_cni_shim.clients.services import RouterClient
from weave_cni_shim.core.port import LiveAttachment, Port
from weave_cni_shim.testing.scripted_services import KEY, KEY_ON_WIRE, Services, channel, services
from weave_model.attachment import Route, Workload
from weave_model.errors import NotReady
from weave_model.prefix import Prefix

__all__ = ["channel", "services"]

GATEWAY = "169.254.1.1"
MACS: Any = {"host_mac": "02:00:00:00:00:01", "mac": "02:00:00:00:00:02"}


async def test_prepare_sends_the_port_and_reads_the_answer(
    services: Services, channel: grpc.aio.Channel
) -> None:
    services.answer = router_pb2.PrepareResponse(
        host_interface="vethwepl1",
        **MACS,
        mtu=1450,
        routes=[types_pb2.Route(destination="0.0.0.0/0", gateway=GATEWAY)],
        gateways=[GATEWAY],
    )
    port = Port(
        key=KEY,
        netns="/n",
        addresses=(Prefix.parse("10.32.0.5"),),
        generation=7,
        workload=Workload("shop", "cart", "u1"),
        routes=(Route(Prefix.parse("192.0.2.0/24"), Prefix.parse("10.32.0.1")),),
        mtu=1400,
        mac=b"\x02\0\0\0\0\2",
    )

    prepared = await RouterClient(channel).prepare(port)

    assert prepared.routes == (Route(Prefix.parse("0.0.0.0/0"), Prefix.parse("169.254.1.1")),)
    assert prepared.gateways == (Prefix.parse("169.254.1.1"),)
    assert (prepared.host_interface, prepared.mtu) == ("vethwepl1", 1450)
    sent = services.requests[0].attachment
    assert sent.netns_path == "/n"
    assert sent.addresses == ["10.32.0.5/32"]
    assert sent.routes[0].gateway == "10.32.0.1"
    assert (sent.mtu, sent.generation, sent.workload.name) == (1400, 7, "cart")
    assert not services.requests[0].activate
    assert not prepared.is_open


async def test_prepare_can_open_the_port_in_the_same_call(
    services: Services, channel: grpc.aio.Channel
) -> None:
    services.answer = router_pb2.PrepareResponse(**MACS, activated=True)
    port = Port(key=KEY, netns="/n", addresses=(), generation=7, workload=Workload())

    prepared = await RouterClient(channel).prepare(port, opens=True)

    assert services.requests[0].activate
    assert prepared.is_open


@pytest.mark.parametrize(("routes", "no_routes"), [(None, False), ((), True)])
async def test_prepare_distinguishes_no_routes_from_default_routes(
    services: Services,
    channel: grpc.aio.Channel,
    routes: tuple[Route, ...] | None,
    no_routes: bool,
) -> None:
    services.answer = router_pb2.PrepareResponse(**MACS)
    port = Port(key=KEY, netns="/n", addresses=(), generation=7, workload=Workload(), routes=routes)

    await RouterClient(channel).prepare(port)

    sent = services.requests[0].attachment
    assert (sent.no_routes, len(sent.routes)) == (no_routes, 0)


async def test_activate_detach_and_check_send_their_requests(
    services: Services, channel: grpc.aio.Channel
) -> None:
    router = RouterClient(channel)

    services.answer = router_pb2.ActivateResponse()
    await router.activate(KEY, 7)
    services.answer = router_pb2.DetachResponse()
    await router.detach(KEY, "/n")
    difference = router_pb2.CheckResponse.Difference
    services.answer = router_pb2.CheckResponse(
        differences=[
            difference(kind="mtu", expected="1450", found="1500"),
            difference(kind="route", expected="default"),
        ]
    )
    assert await router.check(KEY, "/n") == [
        "mtu: expected 1450, found 1500",
        "route: expected default, found none",
    ]

    assert services.requests == [
        router_pb2.ActivateRequest(key=KEY_ON_WIRE, generation=7),
        router_pb2.DetachRequest(key=KEY_ON_WIRE, netns_path="/n"),
        router_pb2.CheckRequest(key=KEY_ON_WIRE, netns_path="/n"),
    ]


@pytest.mark.parametrize(
    ("state", "is_open"),
    [
        (router_pb2.ATTACHMENT_STATE_PREPARED, False),
        (router_pb2.ATTACHMENT_STATE_ACTIVE, True),
        (router_pb2.ATTACHMENT_STATE_BROKEN, False),
    ],
)
async def test_attachments_read_state_and_sandbox(
    services: Services, channel: grpc.aio.Channel, state: Any, is_open: bool
) -> None:
    item = router_pb2.ListAttachmentsResponse.Item(
        attachment=router_pb2.Attachment(key=KEY_ON_WIRE), state=state, sandbox_exists=True
    )
    services.answer = router_pb2.ListAttachmentsResponse(items=[item])

    assert await RouterClient(channel).attachments("weave") == [
        LiveAttachment(KEY, sandbox_exists=True, is_open=is_open)
    ]


@pytest.mark.parametrize(
    ("attachments", "ready", "blocked_by", "impaired"),
    [(1, True, "", False), (1, False, "", True), (0, False, "", False), (2, True, "ufw", True)],
)
async def test_router_is_impaired_when_its_pods_may_be_cut_off(
    services: Services,
    channel: grpc.aio.Channel,
    attachments: int,
    ready: bool,
    blocked_by: str,
    impaired: bool,
) -> None:
    services.answer = router_pb2.GetStatusResponse(
        attachments=attachments, ready=ready, blocked_by=blocked_by
    )
    router = RouterClient(channel)

    await router.why_not_ready()
    answered = router.is_impaired
    services.error = NotReady("gone")
    with pytest.raises(NotReady):
        await router.why_not_ready()

    assert answered is impaired
    assert not router.is_impaired
