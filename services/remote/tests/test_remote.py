"""Remote clients with real TLS over loopback: what they may do, and what the log says."""

from __future__ import annotations

import asyncio
import datetime as dt
import re
import threading
from collections.abc import Iterator
from typing import Any

import grpc
import pytest
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

import weave_client
from services.remote.tests.place import Log, Place
from tests.authority import BEGIN, END, Authority
from weave.gossip.v1 import gossip_pb2
from weave.ipam.v1 import ipam_pb2
from weave_client.testing.answers import CONTAINER, N2, key
from weave_remote.core import access
from weave_runtime.rpc.client import connect
from weave_runtime.testing.waiting import PATIENCE_S, eventually

RELEASE = ipam_pb2.ReleaseRequest(key=key(CONTAINER))


async def error_of(call: Any) -> tuple[grpc.StatusCode, str]:
    with pytest.raises((weave_client.ServiceError, grpc.aio.AioRpcError)) as caught:
        await call
    error: Any = caught.value
    if isinstance(error, weave_client.ServiceError):
        return error.code, error.reason
    return error.code(), error.details()


async def test_client_reads_from_all_services(place: Place) -> None:
    async with place.client("bob") as client:
        allocations = await client.allocations()
        peers = await client.peers()
        paths = await client.paths()
        drop = await anext(client.watch_drops())

    assert allocations[0].container_id == CONTAINER
    assert N2 in {peer.name for peer in peers}
    assert paths
    assert drop.direction == "ingress"


async def test_client_without_asyncio_does_the_same(place: Place) -> None:
    certificates = place.certificates("bob")

    def ask() -> tuple[weave_client.Allocation, ...]:
        with weave_client.Node(place.address, certificates) as client:
            return client.allocations()

    assert (await asyncio.to_thread(ask))[0].container_id == CONTAINER


async def test_large_answers_arrive_at_the_same_time(place: Place) -> None:
    answer = place.node.answers["ipam", "List"]
    answer.allocations.extend([answer.allocations[0]] * 20_000)

    async with place.client("bob") as client:
        answers = await asyncio.gather(*(client.allocations() for _ in range(4)))

    assert [len(each) for each in answers] == [len(answer.allocations)] * 4


async def test_client_learns_that_a_stream_has_begun_before_its_first_message(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = threading.Event()

    def receive(_service: str, _rpc: str, _request: object, context: Any) -> Iterator[Any]:
        context.send_initial_metadata(())
        first.wait(PATIENCE_S)
        yield gossip_pb2.ReceiveResponse(source=N2)

    monkeypatch.setattr(place.node, "handle", receive)
    async with place.client("bob") as client:
        call: Any = client.gossip.Receive(gossip_pb2.ReceiveRequest(topic="a"), timeout=PATIENCE_S)
        await call.initial_metadata()
        first.set()
        message = await call.read()

    assert message.source == N2


async def test_error_of_a_stream_reaches_the_client(place: Place) -> None:
    place.node.fail("npc", "WatchFlows", grpc.StatusCode.NOT_FOUND, "no pod shop/web here")

    async with place.client("bob") as client:
        error = await error_of(anext(client.watch_flows("shop/web")))

    assert error == (grpc.StatusCode.NOT_FOUND, "no pod shop/web here")


async def test_reader_cannot_change_anything(place: Place, log: Log) -> None:
    async with place.client("bob") as client:
        code, reason = await error_of(client.ipam.Release(RELEASE, timeout=PATIENCE_S))

    assert code is grpc.StatusCode.PERMISSION_DENIED
    assert reason == "bob is not an administrator, and weave.ipam.v1.Ipam/Release is not read-only"
    assert place.node.requests == []
    (line,) = log.lines("refused a call of a remote client")
    assert (line["client"], line["method"]) == ("bob", "weave.ipam.v1.Ipam/Release")
    assert line["address"].startswith("127.0.0.1:")


async def test_change_of_an_administrator_is_logged(place: Place, log: Log) -> None:
    place.node.answers["ipam", "Release"] = ipam_pb2.ReleaseResponse()

    async with place.client("alice") as client:
        await client.ipam.Release(RELEASE, timeout=PATIENCE_S)

    assert place.node.requests == [("ipam", "Release", RELEASE)]
    (line,) = log.lines("forwarded a change of a remote client")
    assert (line["client"], line["method"]) == ("alice", "weave.ipam.v1.Ipam/Release")
    assert CONTAINER in line["request"]
    assert line["result"] == "OK"


async def test_failed_change_is_logged_with_its_code(place: Place, log: Log) -> None:
    place.node.fail("gossip", "Connect", grpc.StatusCode.INVALID_ARGUMENT, "n9 is not an address")

    async with place.client("alice") as client:
        request = gossip_pb2.ConnectRequest(targets=["n9"])
        error = await error_of(client.gossip.Connect(request, timeout=PATIENCE_S))

    assert error == (grpc.StatusCode.INVALID_ARGUMENT, "n9 is not an address")
    (line,) = log.lines("forwarded a change of a remote client")
    assert line["result"] == "INVALID_ARGUMENT"


async def test_error_names_the_service_that_is_down(place: Place) -> None:
    place.node.down("ipam")

    async with place.client("bob") as client:
        code, reason = await error_of(place.lookup(client))

    assert code is grpc.StatusCode.UNAVAILABLE
    assert reason == "ipam: no process listens"


@pytest.mark.parametrize(
    ("others", "names", "end", "reason"),
    [
        (True, ["bob"], END, "the certificate of the client is not valid: unable to get"),
        (False, ["bob"], BEGIN + dt.timedelta(days=1), "certificate has expired"),
        (False, ["bob", "alice"], END, "the certificate has 2 common names"),
        (False, ["bob,alice"], END, "has a space or comma"),
    ],
    ids=["another authority", "expired", "two names", "comma"],
)
async def test_invalid_certificate_is_refused_and_logged(
    place: Place, log: Log, others: bool, names: list[str], end: dt.datetime, reason: str
) -> None:
    authority = Authority("others") if others else place.authority
    folder = place.folder / "invalid"
    authority.write(folder, *names, trusts=place.authority, end=end)

    async with place.client_with(folder) as client:
        code, _ = await error_of(place.lookup(client))

    assert code is grpc.StatusCode.UNAVAILABLE
    assert place.node.requests == []
    line = await log.refusal()
    assert line["address"] == "127.0.0.1"
    assert reason in line["reason"]


async def test_client_learns_why_there_is_no_connection(place: Place) -> None:
    bob = place.certificates("bob")
    Authority("others").write(place.folder / "unknown", "bob", trusts=place.authority)
    Authority("others").write(place.folder / "distrustful", "bob")
    nameless = weave_client.Certificates(bob.folder)
    clients = {
        "no process listens there": weave_client.AsyncNode("127.0.0.1:1", bob),
        "its certificate has another name": weave_client.AsyncNode(place.address, nameless),
        "it refused the certificate of this client": place.client_with(place.folder / "unknown"),
        "the authority in ca.crt has not": place.client_with(place.folder / "distrustful"),
    }

    for reason, client in clients.items():
        async with client, asyncio.timeout(PATIENCE_S):
            with pytest.raises(weave_client.NotAnswering, match=f"127.0.0.1:[0-9]+: {reason}"):
                await place.lookup(client)
            # A watch would otherwise wait forever, and say nothing.
            with pytest.raises(weave_client.NotAnswering, match=f"127.0.0.1:[0-9]+: {reason}"):
                await anext(client.watch_peers())


@pytest.mark.parametrize(
    ("address", "text"),
    [("[::1]:1", "[::1]:1: no process"), ("nowhere.invalid:1", "nowhere.invalid:1: this name has")],
)
async def test_error_names_the_address_as_the_client_gave_it(
    place: Place, address: str, text: str
) -> None:
    async with weave_client.AsyncNode(address, place.certificates("bob")) as client:
        with pytest.raises(weave_client.NotAnswering, match=re.escape(text)):
            await place.lookup(client)


async def test_call_ends_at_the_service_when_the_client_cancels_it(
    place: Place, log: Log, monkeypatch: pytest.MonkeyPatch
) -> None:
    begun, ended = threading.Event(), threading.Event()

    def hang(_service: str, _rpc: str, _request: object, context: grpc.ServicerContext) -> None:
        context.add_callback(ended.set)
        begun.set()
        ended.wait(PATIENCE_S)

    monkeypatch.setattr(place.node, "handle", hang)
    async with place.client("alice") as client:
        call: Any = client.ipam.Release(RELEASE, timeout=PATIENCE_S)
        assert await asyncio.to_thread(begun.wait, PATIENCE_S)
        call.cancel()
        assert await asyncio.to_thread(ended.wait, PATIENCE_S)

    await eventually(lambda: log.lines("forwarded a change of a remote client"))
    (line,) = log.lines("forwarded a change of a remote client")
    assert line["result"] == "CANCELLED"


async def test_client_without_a_certificate_is_refused(place: Place, log: Log) -> None:
    trusted = (place.server / "ca.crt").read_bytes()
    options = [("grpc.ssl_target_name_override", place.NAME)]
    credentials = grpc.ssl_channel_credentials(trusted)

    async with grpc.aio.secure_channel(place.address, credentials, options) as channel:
        call: Any = channel.unary_unary("/weave.ipam.v1.Ipam/List")
        code, _ = await error_of(call(b"", timeout=PATIENCE_S))

    assert code is grpc.StatusCode.UNAVAILABLE
    assert "peer did not return a certificate" in (await log.refusal())["reason"]


async def test_client_without_tls_is_refused(place: Place, log: Log) -> None:
    async with grpc.aio.insecure_channel(place.address) as channel:
        call: Any = channel.unary_unary("/weave.ipam.v1.Ipam/List")
        code, _ = await error_of(call(b"", timeout=PATIENCE_S))

    assert code is grpc.StatusCode.UNAVAILABLE
    assert await log.refusal()


async def test_program_on_this_node_cannot_use_the_inner_socket(place: Place) -> None:
    async with connect(place.socket_path) as channel:
        call: Any = channel.unary_unary("/weave.ipam.v1.Ipam/List")
        code, reason = await error_of(call(b"", timeout=PATIENCE_S))

    assert code is grpc.StatusCode.UNAUTHENTICATED
    assert reason == "on this node, call the socket of the service"


async def test_reflection_describes_all_services(place: Place) -> None:
    async with place.client("bob") as client:
        channel: Any = client._channels["any"]
        stub: Any = reflection_pb2_grpc.ServerReflectionStub(channel)
        request = reflection_pb2.ServerReflectionRequest(list_services="")
        answer = await stub.ServerReflectionInfo(iter([request]), timeout=PATIENCE_S).read()

    names = {service.name for service in answer.list_services_response.service}
    assert {
        "weave.gossip.v1.Gossip",
        "weave.gossip.v1.Coordination",
        "weave.ipam.v1.Ipam",
        "weave.router.v1.Router",
        "weave.npc.v1.Npc",
        "weave.cni.v1.Cni",
    } <= names


async def test_client_that_calls_too_often_must_wait(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(access, "CALLS_PER_SECOND", 0)

    async with place.client("bob") as client:
        code, reason = await error_of(client.allocations())

    assert code is grpc.StatusCode.RESOURCE_EXHAUSTED
    assert reason == "bob makes too many calls a second"
