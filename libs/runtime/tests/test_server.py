"""Life cycle of the gRPC server on a unix socket."""

from __future__ import annotations

import asyncio
import grp
import logging
import os
import socket
from pathlib import Path
from typing import Any

import grpc
import pytest
from grpc_health.v1 import health_pb2
from grpc_reflection.v1alpha import reflection_pb2

from libs.runtime.tests.http2 import call_without_window
from weave_model.errors import Conflict, Invalid
from weave_runtime.rpc.client import connect
from weave_runtime.rpc.server import Server
from weave_runtime.rpc.sockets import claim_socket
from weave_runtime.testing import serving

OTHERS_GROUP = os.getgid() + 1 if os.getuid() == 0 else os.getgid()


HEALTH = health_pb2.HealthCheckResponse


async def error_of(call: Any) -> tuple[grpc.StatusCode, str | None]:
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call
    return caught.value.code(), caught.value.details()


async def until_error(call: Any) -> grpc.StatusCode:
    """Reads as fast as possible."""
    while True:
        try:
            await call.read()
        except grpc.aio.AioRpcError as error:
            return error.code()


def health(channel: grpc.aio.Channel, service: str) -> Any:
    method = channel.unary_unary(
        "/grpc.health.v1.Health/Check",
        request_serializer=health_pb2.HealthCheckRequest.SerializeToString,
        response_deserializer=HEALTH.FromString,
    )
    return method(health_pb2.HealthCheckRequest(service=service), timeout=5)


def health_watch(channel: grpc.aio.Channel, service: str) -> Any:
    method = channel.unary_stream(
        "/grpc.health.v1.Health/Watch",
        request_serializer=health_pb2.HealthCheckRequest.SerializeToString,
        response_deserializer=HEALTH.FromString,
    )
    return method(health_pb2.HealthCheckRequest(service=service), timeout=5)


def assert_socket(path: Path, *, mode: int, gid: int) -> None:
    status = path.stat()
    assert (status.st_mode & 0o777, status.st_gid) == (mode, gid)


def is_there(path: Path) -> bool:
    return path.exists()


def leave_stale_socket(path: Path) -> None:
    path.parent.mkdir()
    with socket.socket(socket.AF_UNIX) as stale:
        stale.bind(str(path))


async def test_socket_may_be_used_by_its_group_only(socket_path: Path) -> None:
    async with Server(socket_path, group=str(OTHERS_GROUP), ready=str):
        assert_socket(socket_path, mode=0o660, gid=OTHERS_GROUP)


async def test_group_may_be_named(socket_path: Path) -> None:
    async with Server(socket_path, group=grp.getgrgid(os.getgid()).gr_name, ready=str):
        assert_socket(socket_path, mode=0o660, gid=os.getgid())


async def test_unknown_group_is_named(socket_path: Path) -> None:
    with pytest.raises(Invalid, match="cannot be given to group nosuchgroup"):
        await Server(socket_path, group="nosuchgroup", ready=str).__aenter__()


async def test_socket_is_gone_after_the_stop(socket_path: Path) -> None:
    async with Server(socket_path, ready=str):
        assert is_there(socket_path)

    assert not is_there(socket_path)


async def test_stale_socket_is_replaced(socket_path: Path) -> None:
    leave_stale_socket(socket_path)

    async with Server(socket_path, ready=str), connect(socket_path) as channel:
        async with asyncio.timeout(5):
            await channel.channel_ready()


async def test_socket_in_use_is_left_to_its_owner(socket_path: Path) -> None:
    async with Server(socket_path, ready=str), connect(socket_path) as channel:
        with pytest.raises(Conflict, match=f"socket {socket_path} is in use by another process"):
            await Server(socket_path, ready=str).__aenter__()

        async with asyncio.timeout(5):
            await channel.channel_ready()


def test_socket_with_a_full_backlog_is_in_use(socket_path: Path) -> None:
    socket_path.parent.mkdir()
    with socket.socket(socket.AF_UNIX) as busy, socket.socket(socket.AF_UNIX) as queued:
        busy.bind(str(socket_path))
        busy.listen(0)
        queued.connect(str(socket_path))

        with pytest.raises(Conflict, match="in use"):
            claim_socket(socket_path)


def test_file_in_the_place_of_a_socket_is_not_removed(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("precious")

    with pytest.raises(Conflict, match="exists and is not a socket"):
        claim_socket(tmp_path / "file")

    assert (tmp_path / "file").read_text() == "precious"


def test_directory_that_cannot_be_made_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")

    with pytest.raises(Conflict, match=r"api.sock cannot be made: .*(exists|directory)"):
        claim_socket(tmp_path / "file" / "api.sock")


def test_path_too_long_for_a_socket_is_refused(tmp_path: Path) -> None:
    with pytest.raises(Invalid, match="longer than 107 bytes"):
        claim_socket(tmp_path / ("x" * 100))


async def test_health_of_the_process_and_of_its_service(toy: Any) -> None:
    reasons = ["no ring yet"]

    async with serving(toy.register, toy, ready=lambda: reasons[-1]) as channel:
        process = await health(channel, "")
        before = await health(channel, toy.NAME)
        reasons.append("")
        after = await health(channel, toy.NAME)
        unknown = await error_of(health(channel, "x"))

    assert process.status == HEALTH.SERVING
    assert (before.status, after.status) == (HEALTH.NOT_SERVING, HEALTH.SERVING)
    assert unknown == (grpc.StatusCode.NOT_FOUND, "unknown service x")


async def test_health_can_be_watched(toy: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("weave_runtime.rpc.server._HEALTH_PERIOD_S", 0)
    reasons = ["no ring yet"]

    async with serving(toy.register, toy, ready=lambda: reasons[-1]) as channel:
        watch = health_watch(channel, toy.NAME)
        before = await watch.read()
        reasons.append("")
        after = await watch.read()

    assert (before.status, after.status) == (HEALTH.NOT_SERVING, HEALTH.SERVING)


async def test_watched_health_of_an_unknown_service_may_become_known(toy: Any) -> None:
    async with serving(toy.register, toy) as channel:
        assert (await health_watch(channel, "x").read()).status == HEALTH.SERVICE_UNKNOWN


async def test_reflection_lists_the_services(toy: Any) -> None:
    async with serving(toy.register, toy) as channel:
        method = channel.stream_stream(
            "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
            request_serializer=reflection_pb2.ServerReflectionRequest.SerializeToString,
            response_deserializer=reflection_pb2.ServerReflectionResponse.FromString,
        )
        call = method(timeout=5)
        await call.write(reflection_pb2.ServerReflectionRequest(list_services=""))
        answer: Any = await call.read()
        call.cancel()

    assert {service.name for service in answer.list_services_response.service} == {
        toy.NAME,
        "grpc.health.v1.Health",
        "grpc.reflection.v1alpha.ServerReflection",
    }


async def test_caller_that_does_not_take_its_answer_is_not_an_error(
    toy: Any, socket_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    has_answered = asyncio.Event()

    async def answer(request: bytes, context: Any) -> bytes:
        has_answered.set()
        return bytes(1000)

    toy.answer = answer
    server = Server(socket_path, ready=str)
    server.add(toy.register, toy)
    async with server, asyncio.timeout(5):
        _, writer = await asyncio.open_unix_connection(socket_path)
        writer.write(call_without_window(f"/{toy.NAME}/Answer"))
        await has_answered.wait()
        writer.close()
        await writer.wait_closed()

    assert [record.message for record in caplog.records if record.levelno >= logging.INFO] == []
