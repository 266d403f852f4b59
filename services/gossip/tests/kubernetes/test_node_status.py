"""gossip reports the state of this node: by a condition, a taint and Events."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace
from typing import Any, cast

import pytest

from weave_gossip.core.status import Connection, ConnectionState, PeerView
from weave_gossip.driver.node_facts import NodeFacts
from weave_gossip.driver.views import Views
from weave_gossip.kubernetes import events, node_status
from weave_gossip.kubernetes.events import Observer
from weave_gossip.kubernetes.node_status import NodeStatus, why_not_ready
from weave_kubernetes.answers import Object
from weave_kubernetes.node_events import EVENTS, EventWriter, Notice
from weave_kubernetes.survey import SERVED_MESSAGE
from weave_kubernetes.testing.api_server import FakeApiServer, node
from weave_model.peer import PeerName
from weave_runtime.network.http import HttpServer
from weave_runtime.tasks.retried import failures
from weave_runtime.testing.waiting import eventually

NODE = "/api/v1/nodes/a"
OTHER = PeerName(bytes([0, 0, 0, 0, 0, 2]))


@asynccontextmanager
async def reporting(
    server: FakeApiServer, uid: Callable[[], str], port: int
) -> AsyncIterator[None]:
    task = asyncio.ensure_future(NodeStatus(server.client(), "a", uid, "wait", port).run())
    try:
        yield
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


def conditions(server: FakeApiServer) -> list[Object]:
    found: list[Object] = server.objects[NODE]["status"].get("conditions", [])
    return found


async def test_node_status_reports_condition_and_removes_taint_when_ready(
    server: FakeApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    item = node("a", "127.0.0.1")
    item["spec"] = {"taints": [{"key": "wait"}, {"key": "other"}]}
    await server.put(NODE, item)
    monkeypatch.setattr(node_status, "ASK_S", 0.01)
    asked: list[str] = []
    reasons = ["not yet"]

    def ready() -> str:
        asked.append(reasons[0])
        return reasons[0]

    async with (
        HttpServer("127.0.0.1:0", ready=ready) as http,
        reporting(server, lambda: "uid-a", http.port),
    ):
        await eventually(lambda: len(asked) >= 3)
        before = list(server.requests)
        reasons[0] = ""
        await eventually(lambda: server.objects[NODE]["spec"]["taints"] == [{"key": "other"}])

    (condition,) = conditions(server)
    assert before == []
    assert (condition["type"], condition["status"]) == ("NetworkUnavailable", "False")
    assert condition["reason"] == "WeaveIsUp"


async def test_node_status_reports_again_for_a_node_that_was_registered_again(
    server: FakeApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_status, "ASK_S", 0.01)
    await server.put(NODE, node("a", "127.0.0.1"))
    uids = ["first"]
    async with (
        HttpServer("127.0.0.1:0", ready=lambda: "") as http,
        reporting(server, lambda: uids[0], http.port),
    ):
        await eventually(lambda: conditions(server))
        await server.delete(NODE)
        await server.put(NODE, node("a", "127.0.0.1"))
        uids[0] = "second"
        await eventually(lambda: conditions(server))


@pytest.mark.parametrize(
    ("reason", "message", "is_kept"),
    [
        ("WeaveIsUp", SERVED_MESSAGE, True),
        ("WeaveIsUp", "Weave pod has set this", False),
        ("WeaveIsRemoved", SERVED_MESSAGE, False),
    ],
)
async def test_node_status_keeps_the_time_since_which_the_node_is_served(
    server: FakeApiServer, reason: str, message: str, is_kept: bool
) -> None:
    item, since = node("a", "127.0.0.1"), "2024-12-01T00:00:00Z"
    report = {"status": "False", "reason": reason, "message": message, "lastTransitionTime": since}
    item["status"]["conditions"] = [{"type": "NetworkUnavailable", **report}]
    await server.put(NODE, item)

    async with (
        HttpServer("127.0.0.1:0", ready=lambda: "") as http,
        reporting(server, lambda: "uid-a", http.port),
    ):
        await eventually(lambda: "lastHeartbeatTime" in conditions(server)[0])

    assert (conditions(server)[0]["lastTransitionTime"] == since) == is_kept


async def test_why_not_ready_gives_the_reason_of_the_service() -> None:
    async with HttpServer("127.0.0.1:0", ready=lambda: "ipam: no space left") as http:
        port = http.port
        assert await why_not_ready(port) == "ipam: no space left"
    assert "cni-shim does not answer" in await why_not_ready(port)


async def test_event_writer_writes_a_notice_as_an_event(server: FakeApiServer) -> None:
    writer = EventWriter(server.client(), "a", lambda: "uid-a")

    await writer.tell(Notice("WeaveNotReady", "no space left", is_warning=True))

    (event,) = (item for path, item in server.objects.items() if path.startswith(EVENTS))
    assert event["involvedObject"]["kind"] == "Node"
    assert (event["involvedObject"]["name"], event["involvedObject"]["uid"]) == ("a", "uid-a")
    assert (event["type"], event["reason"]) == ("Warning", "WeaveNotReady")
    assert event["message"] == "no space left"


async def test_event_writer_writes_one_event_for_many_agents(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    notice = Notice("WeaveNodeDeparted", "gone", key="departed.1")

    for name in ("a", "b"):
        await EventWriter(server.client(), name, lambda: "").tell(notice)

    assert len([path for path in server.objects if path.startswith(EVENTS)]) == 1
    assert "cannot write Events" not in caplog.text


async def test_event_writer_continues_after_a_refused_event(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    server.is_away = True

    await EventWriter(server.client(), "a", lambda: "").tell(Notice("WeaveReady", "works"))

    assert "could not write the Event" in caplog.text


async def test_observer_reports_an_unreachable_node_with_the_error_of_the_link(
    server: FakeApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(events, "_PERIOD_S", 0.01)
    views = Views()
    views.peer_changed(PeerView(OTHER, "b", False, False, 1, "uid-b"))
    views.complete()
    failed = Connection("10.0.0.2:6783", True, ConnectionState.RETRYING, last_error="no route")
    clock = iter(range(0, 100000, 20))
    driver = SimpleNamespace(ask=lambda _: [failed], now=lambda: float(next(clock)))
    lost = NodeFacts("b", "uid-b", ("10.0.0.2",))
    membership = SimpleNamespace(unreached=lambda _: [lost], departures={})
    writer = EventWriter(server.client(), "a", lambda: "uid-a")
    task = asyncio.ensure_future(
        Observer(cast("Any", membership), writer).run(views, cast("Any", driver))
    )
    await eventually(lambda: any(path.startswith(EVENTS) for path in server.objects))
    task.cancel()

    texts = [item["message"] for path, item in server.objects.items() if path.startswith(EVENTS)]
    assert "No mesh link leads to b: 10.0.0.2:6783: no route" in texts


@pytest.mark.usefixtures("no_patience")
async def test_events_that_the_api_server_keeps_refusing_are_a_problem(server):
    writer, notice = EventWriter(server.client(), "a", lambda: ""), Notice("WeaveReady", "works")
    server.forbidden.add("events")

    await writer.tell(notice)
    await writer.tell(notice)

    assert [text.partition(":")[0] for text in failures()] == ["cannot write Events"]
    server.forbidden.clear()
    await writer.tell(notice)
    assert failures() == []
