"""The server of the page."""

from __future__ import annotations

import asyncio
import json
import socket
from collections.abc import AsyncIterator
from http import HTTPStatus
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from cli.tests.command import Weave
from cli.tests.web.slow_link import slow_link
from weave_cli.web import command
from weave_cli.web.finding import MOST
from weave_cli.web.live import WAIT_S
from weave_cli.web.model import Cluster
from weave_cli.web.questions import KEPT_S, MAX_RUNNING, Questions
from weave_cli.web.recorder import Recorder
from weave_cli.web.server import Server, read_files
from weave_cli.web.testing.simulated import SimulatedCluster
from weave_runtime.network.http_client import fetch
from weave_runtime.testing.lost_errors import lost_errors
from weave_runtime.testing.waiting import in_virtual_time

KEY = "secret"


@pytest.fixture
async def server() -> AsyncIterator[Server]:
    simulated = SimulatedCluster(3)
    recorder = Recorder(simulated, lambda: 1000)
    recorder.record(await simulated.cluster())
    async with Server(0, KEY, simulated, recorder) as serving:
        yield serving


async def test_nothing_is_served_without_the_key(server: Server) -> None:
    paths = ["/", "/now/0", "/wrong/", "/wrong/now/0", f"/{KEY}", "//now/0", "/\N{SNOWMAN}/"]

    assert {(await server.page(path)).status for path in paths} == {HTTPStatus.NOT_FOUND}


async def test_only_this_machine_can_connect(server: Server) -> None:
    listening = server._server
    assert listening
    assert {each.getsockname()[0] for each in listening.sockets} == {"127.0.0.1"}


@pytest.mark.slow
async def test_request_may_come_seconds_after_its_connection(server: Server) -> None:
    async with (
        slow_link(server.port, delay_s=2.5) as port,
        fetch("127.0.0.1", port, f"/{KEY}/") as page,
    ):
        assert page.status == HTTPStatus.OK


async def test_page_and_its_files_are_served(server: Server) -> None:
    page = await server.page(f"/{KEY}/")
    script = await server.page(f"/{KEY}/main.js")

    assert b"Loading" in page.body
    assert json.loads((await server.page(f"/{KEY}/files")).body)["main.js"] == script.body.decode()
    assert (page.kind, script.kind) == (
        "text/html; charset=utf-8",
        "text/javascript; charset=utf-8",
    )


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("now/x", HTTPStatus.BAD_REQUEST),
        ("at/yesterday", HTTPStatus.BAD_REQUEST),
        ("policies/http/0/0", HTTPStatus.BAD_REQUEST),
        ("..%2Fserver.py", HTTPStatus.NOT_FOUND),
        ("../server.py", HTTPStatus.NOT_FOUND),
        ("now/0/1", HTTPStatus.NOT_FOUND),
    ],
)
async def test_unknown_questions_are_refused(server: Server, path: str, status: HTTPStatus) -> None:
    assert (await server.page(f"/{KEY}/{path}")).status == status


async def test_present_and_past_states_have_the_same_form(server: Server) -> None:
    now = json.loads((await server.page(f"/{KEY}/now/0")).body)
    past = json.loads((await server.page(f"/{KEY}/at/1000")).body)

    assert now == past
    assert set(Cluster.__dataclass_fields__) < set(now)


async def test_pods_and_reasons_are_answers(server: Server) -> None:
    [first, *_] = json.loads((await server.page(f"/{KEY}/now/0")).body)["nodes"]
    pods = json.loads((await server.page(f"/{KEY}/pods/{first['peer']}")).body)
    why = json.loads((await server.page(f"/{KEY}/why/mail%2Fqueue/shop%2Fdb/5432")).body)

    assert len(pods) == first["pods"]
    assert why["why"].startswith(f"TCP {why['source']} -> {why['destination']} port 5432")


async def test_search_finds_names_and_addresses(server: Server) -> None:
    async def found(text: str) -> Any:
        return json.loads((await server.page(f"/{KEY}/find/{quote(text, safe='')}")).body)

    [pod, *_] = json.loads(
        (await server.page(f"/{KEY}/pods/{(await found('n2'))[0]['peer']}")).body
    )
    by_name, by_address = [await found(text) for text in (pod["name"].upper(), pod["addresses"][0])]

    assert by_name == by_address
    assert [(each["pod"], each["node"]) for each in by_name] == [(pod["name"], "n2")]
    assert len(await found("")) == MOST
    assert await found("unknown") == []


async def test_long_question_is_asked_once_until_its_answer_is_there() -> None:
    asked, answered = [], asyncio.Event()

    async def ask() -> str:
        asked.append(1)
        await answered.wait()
        return "yes"

    questions = Questions()
    answers = [await questions.answer("a", ask, wait_s=0) for _ in range(2)]
    answered.set()
    answers.append(await questions.answer("a", ask))

    assert (answers, len(asked)) == ([None, None, "yes"], 1)


async def test_failed_question_leaves_no_error_when_its_browser_is_gone() -> None:
    async def ask() -> None:
        await asyncio.sleep(0.01)
        raise OSError("npc is down")

    with lost_errors() as lost:
        questions = Questions()
        assert await questions.answer("a", ask, wait_s=0) is None
        await asyncio.wait(asyncio.all_tasks() - {asyncio.current_task()})
        del questions
        await asyncio.sleep(0)

    assert lost == []


@in_virtual_time
async def test_answer_that_no_browser_fetched_is_not_given_later() -> None:
    questions = Questions()
    assert await questions.answer("a", lambda: asyncio.sleep(1, "old"), wait_s=0) is None
    await asyncio.sleep(2 + KEPT_S)

    assert await questions.answer("a", lambda: asyncio.sleep(1, "new")) == "new"


async def test_only_a_few_questions_run_at_once() -> None:
    asked = []

    async def ask() -> None:
        asked.append(1)
        await asyncio.Event().wait()

    questions = Questions()
    for number in range(2 * MAX_RUNNING):
        assert await questions.answer(number, ask, wait_s=0) is None
    await asyncio.sleep(0)

    assert len(asked) == MAX_RUNNING


@in_virtual_time
async def test_browser_is_not_sent_back_at_once_while_others_wait() -> None:
    """It would repeat its question without a pause."""
    loop = asyncio.get_running_loop()
    questions = Questions()
    for number in range(MAX_RUNNING):
        await questions.answer(number, asyncio.Event().wait, wait_s=0)
    begin = loop.time()

    assert await questions.answer("one more", asyncio.Event().wait) is None
    assert loop.time() - begin == pytest.approx(WAIT_S)


@in_virtual_time
async def test_page_without_a_browser_ends_after_its_time() -> None:
    """It would record forever if `kubectl exec` lost its terminal."""
    loop = asyncio.get_running_loop()
    begin = loop.time()
    with pytest.raises(TimeoutError):
        await command.serve(SimulatedCluster(1), 0, idle_s=100)
    assert loop.time() - begin == pytest.approx(100)


async def test_each_request_of_a_browser_is_noted() -> None:
    simulated, noted = SimulatedCluster(1), []
    async with Server(0, KEY, simulated, Recorder(simulated), lambda: noted.append(1)) as server:
        await server.page("/wrong/")
        await server.page(f"/{KEY}/")

    assert noted == [1]


def test_command_names_the_used_port(weave: Weave, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(command, "read_files", lambda: {"lit-html.js": None, "dagre.js": None})
    with socket.create_server(("127.0.0.1", 0)) as used:
        port = used.getsockname()[1]
        done = weave("web", "--port", str(port))

    assert (done.status, done.out) == (1, "")
    assert f"cannot listen on --port 127.0.0.1:{port}" in done.err


def test_command_says_how_to_get_a_missing_library(
    weave: Weave, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = {name: page for name, page in read_files().items() if name != "lit-html.js"}
    monkeypatch.setattr(command, "read_files", lambda: files)

    assert "make front-end" in weave("web").err


def test_certificate_of_a_remote_client_is_checked_first(weave: Weave, tmp_path: Path) -> None:
    alone = weave("web", "--node", "192.0.2.1:6790")
    missing = weave("web", "--node", "192.0.2.1:6790", "--certificates", str(tmp_path))

    assert "use --node and --certificates together" in alone.err
    assert f"--certificates: {tmp_path}/ca.crt" in missing.err


def test_impossible_port_is_named(weave: Weave) -> None:
    done = weave("web", "--port", "70000")

    assert (done.status, "--port 70000:" in done.err) == (2, True)
