"""The gRPC clients of ipam and npc: their messages. The errors of all clients."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import grpc
import pytest

from weave.ipam.v1 import ipam_pb2
from weave.npc.v1 import npc_pb2
from weave.router.v1 import router_pb2
from weave.types.v1 import types_pb2
from weave_cni_shim.clients.backends import NoNpc
from weave_cni_shim.clients.services import IpamClient, NpcClient, RouterClient
from weave_cni_shim.core.port import Port
from weave_cni_shim.testing.scripted_services import KEY, KEY_ON_WIRE, Services, channel, services
from weave_model.attachment import Workload
from weave_model.errors import Conflict, DomainError, Exhausted, NotReady
from weave_model.prefix import Prefix
from weave_runtime.rpc.client import connect

__all__ = ["channel", "services"]

ADDRESS = "10.32.0.5/12"


async def test_allocate_sends_the_request_and_reads_the_answer(
    services: Services, channel: grpc.aio.Channel
) -> None:
    services.answer = ipam_pb2.AllocateResponse(addresses=[ADDRESS], generation=7, existed=True)

    allocated = await IpamClient(channel).allocate(
        KEY,
        Workload("shop", "cart", "u1"),
        [Prefix.parse("10.32.0.0/24")],
        [Prefix.parse("10.32.0.5")],
        5.0,
    )

    assert services.requests == [
        ipam_pb2.AllocateRequest(
            key=KEY_ON_WIRE,
            workload=types_pb2.Workload(namespace="shop", name="cart", uid="u1"),
            subnets=["10.32.0.0/24"],
            requested=["10.32.0.5/32"],
            until_boot=True,
        )
    ]
    assert [str(address) for address in allocated.addresses] == ["10.32.0.5/12"]
    assert (allocated.generation, allocated.existed) == (7, True)


async def test_lookup_release_and_keys_read_their_answers(
    services: Services, channel: grpc.aio.Channel
) -> None:
    ipam = IpamClient(channel)

    services.answer = ipam_pb2.LookupResponse(addresses=[ADDRESS])
    assert [str(item) for item in (await ipam.lookup(KEY)).addresses] == ["10.32.0.5/12"]

    services.answer = ipam_pb2.ReleaseResponse(released=["10.32.0.5/32"])
    assert await ipam.release(KEY, 7) == (Prefix.parse("10.32.0.5"),)

    services.answer = ipam_pb2.ListResponse(allocations=[ipam_pb2.Allocation(key=KEY_ON_WIRE)])
    assert await ipam.keys("weave") == [KEY]

    assert services.requests == [
        ipam_pb2.LookupRequest(key=KEY_ON_WIRE),
        ipam_pb2.ReleaseRequest(key=KEY_ON_WIRE, generation=7),
        ipam_pb2.ListRequest(network="weave"),
    ]


async def test_claim_sends_the_addresses(services: Services, channel: grpc.aio.Channel) -> None:
    services.answer = ipam_pb2.ClaimResponse(generation=7)

    generation = await IpamClient(channel).claim(
        KEY, Workload("shop", "cart", "u1"), [Prefix.parse("10.32.0.5")], 5.0
    )

    assert generation == 7
    (sent,) = services.requests
    assert sent.key == KEY_ON_WIRE
    assert sent.addresses == ["10.32.0.5/32"]


async def test_admit_and_retire_send_their_requests(
    services: Services, channel: grpc.aio.Channel
) -> None:
    npc = NpcClient(channel)
    port = Port(KEY, "/n", (Prefix.parse("10.32.0.5"),), 7, Workload("shop", "cart", "u1"))

    services.answer = npc_pb2.AdmitResponse()
    await npc.admit(port)
    services.answer = npc_pb2.RetireResponse()
    await npc.retire(KEY)

    admitted, retired = services.requests
    assert list(admitted.addresses) == ["10.32.0.5/32"]
    assert admitted.workload.name == "cart"
    assert retired == npc_pb2.RetireRequest(key=KEY_ON_WIRE)


@pytest.mark.parametrize(
    ("client", "answer"),
    [
        (IpamClient, ipam_pb2.GetStatusResponse),
        (RouterClient, router_pb2.GetStatusResponse),
        (NpcClient, npc_pb2.GetStatusResponse),
    ],
)
async def test_why_not_ready_returns_the_reason_of_the_service(
    services: Services, channel: grpc.aio.Channel, client: Any, answer: Any
) -> None:
    services.answer = answer(ready=True, reason="")
    assert await client(channel).why_not_ready() == ""

    services.answer = answer(ready=False, reason="because")
    assert (await client(channel).why_not_ready()).endswith(": because")

    services.answer = answer(ready=False)
    assert (await client(channel).why_not_ready()).endswith(": not ready")


async def test_ipam_is_ready_when_the_range_is_full(
    services: Services, channel: grpc.aio.Channel
) -> None:
    ipam = IpamClient(channel)
    full = "no free address is left in 10.32.0.0/28"

    services.answer = ipam_pb2.GetStatusResponse(reason=full, exhausted=full)
    assert (await ipam.why_not_ready(), ipam.shortage) == ("", full)

    services.answer = ipam_pb2.GetStatusResponse(reason="store: disk full", exhausted=full)
    assert await ipam.why_not_ready() == "ipam: store: disk full"

    services.answer = ipam_pb2.GetStatusResponse(ready=True)
    assert (await ipam.why_not_ready(), ipam.shortage) == ("", "")


@pytest.mark.parametrize("kind", [Conflict, Exhausted, NotReady])
async def test_clients_raise_the_error_of_the_service(
    services: Services, channel: grpc.aio.Channel, kind: type[DomainError]
) -> None:
    services.error = kind("10.32.0.5 is held by c2")

    with pytest.raises(kind, match=r"10\.32\.0\.5 is held by c2"):
        await IpamClient(channel).lookup(KEY)


async def test_clients_keep_the_reason_of_a_service_that_lost_a_connection_itself(
    services: Services, channel: grpc.aio.Channel
) -> None:
    services.error = NotReady("redis://10.0.0.9: Connection refused")

    with pytest.raises(NotReady, match="redis"):
        await IpamClient(channel).lookup(KEY)


async def test_error_names_a_service_that_is_down(tmp_path: Path) -> None:
    async with connect(tmp_path / "none.sock") as channel:
        with pytest.raises(NotReady, match="router does not answer"):
            await RouterClient(channel).detach(KEY, "")


async def test_error_names_a_service_that_stops_during_a_call(tmp_path: Path) -> None:
    """Accepts connections and closes them at once."""

    def drop(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.close()

    dying = await asyncio.start_unix_server(drop, str(tmp_path / "x.sock"))
    async with dying, connect(tmp_path / "x.sock") as channel:
        with pytest.raises(NotReady, match="router does not answer"):
            await RouterClient(channel).detach(KEY, "")


async def test_no_npc_admits_every_pod() -> None:
    npc = NoNpc()

    await npc.admit(Port(KEY, "/n", (), 1, Workload()))
    await npc.retire(KEY)

    assert await npc.why_not_ready() == ""
