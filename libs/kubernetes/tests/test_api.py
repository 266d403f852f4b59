"""The client of the API server, tested with a fake server."""

from __future__ import annotations

import asyncio
import json
import ssl
import traceback
from pathlib import Path

import pytest

from weave_kubernetes import api
from weave_kubernetes.api import PAGE_ITEMS, ApiAway, ApiClient, ApiRefused
from weave_kubernetes.testing.api_server import FakeApiServer, node

NODES = "/api/v1/nodes"


async def test_list_reads_several_pages(server: FakeApiServer) -> None:
    for number in range(PAGE_ITEMS + 3):
        await server.put(f"{NODES}/n{number}", node(f"n{number}"))

    items, version = await server.client().list(NODES)

    assert len(items) == PAGE_ITEMS + 3
    assert version == str(100 + PAGE_ITEMS + 3)


async def test_list_reads_smaller_pages_when_one_is_too_long(
    server: FakeApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(api, "MAX_OBJECT_BYTES", 5000)
    for number in range(20):
        item = {"metadata": {"annotations": {"of-a-tenant": "x" * 1000}}}
        await server.put(f"{NODES}/n{number:02}", item)

    items, _ = await server.client().list(NODES)

    assert [item["metadata"]["name"] for item in items] == [f"n{number:02}" for number in range(20)]


async def test_one_very_long_object_neither_stops_a_list_nor_slows_all_of_it(server, monkeypatch):
    monkeypatch.setattr(api, "MAX_OBJECT_BYTES", 50_000)
    await server.put(f"{NODES}/a", {"spec": "x" * 60_000})
    for number in range(500):
        await server.put(f"{NODES}/n{number:03}", {})

    items, _ = await server.client().list(NODES)

    assert len(items) == 501
    assert len(server.requests) < 20


async def test_list_from_the_index_of_nodes_comes_in_pages_if_it_is_too_long(server, monkeypatch):
    monkeypatch.setattr(api, "MAX_OBJECT_BYTES", 5000)
    for number in range(20):
        pod = {"spec": {"nodeName": "n1", "padding": "x" * 1000}}
        await server.put(f"/api/v1/namespaces/a/pods/p{number:02}", pod)

    path = "/api/v1/pods?fieldSelector=spec.nodeName%3Dn1"
    items, _ = await server.client().list(path, may_be_stale=True)

    assert len(items) == 20
    assert sum("resourceVersion=0" in each for each in server.requests) == 1


async def test_list_begins_again_when_its_token_has_expired_but_not_for_ever(server):
    for number in range(PAGE_ITEMS + 3):
        await server.put(f"{NODES}/n{number}", {})

    server.expiries = 1
    items, _ = await server.client().list(NODES)
    server.expiries = 100

    assert len(items) == PAGE_ITEMS + 3
    with pytest.raises(ApiRefused, match="410"):
        await server.client().list(NODES)


async def test_list_reads_smaller_pages_when_the_server_is_too_slow_for_one(server, monkeypatch):
    monkeypatch.setattr(api, "TIMEOUT_S", 0.5)
    answer = server._answer

    async def slow_for_long_pages(method, path, query, body):
        await asyncio.sleep(60 * (int(query["limit"]) > 100))
        return await answer(method, path, query, body)

    monkeypatch.setattr(server, "_answer", slow_for_long_pages)
    for number in range(20):
        await server.put(f"{NODES}/n{number:02}", {})

    assert len((await server.client().list(NODES))[0]) == 20


async def test_sample_of_large_objects_ends_when_it_is_complete(server, monkeypatch):
    monkeypatch.setattr(api, "MAX_OBJECT_BYTES", 5000)
    for number in range(100):
        await server.put(f"{NODES}/n{number:02}", {"spec": "x" * 1000})

    items, _ = await server.client().list(NODES, at_most=7)

    assert (len(items), len(server.requests) < 10) == (7, True)


async def test_answer_that_is_too_long_is_not_called_unreachable(server, monkeypatch):
    monkeypatch.setattr(api, "MAX_OBJECT_BYTES", 250)
    await server.put(f"{NODES}/a", {"spec": "x" * 2000})
    client = server.client()
    monkeypatch.setattr("weave_kubernetes.testing.api_server._write_chunk", write_without_line_end)

    for call in (
        lambda: client.list(NODES),
        lambda: client.request("GET", f"{NODES}/a"),
        lambda: anext(client.watch(NODES, "100")),
    ):
        with pytest.raises(ApiAway, match="too long") as caught:
            await call()
        assert "unreachable" not in str(caught.value)


def write_without_line_end(writer, part):
    writer.write(b"%x\r\n%b\r\n" % (len(part), part.replace(b"\n", b" ")))


async def test_list_refuses_an_object_that_is_too_long(
    server: FakeApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(api, "MAX_OBJECT_BYTES", 250)
    await server.put(f"{NODES}/a", {"metadata": {"annotations": {"of-a-tenant": "x" * 1000}}})

    with pytest.raises(ApiAway, match="too long"):
        await server.client().list(NODES)


async def test_watch_ends_when_a_server_keeps_the_connection_and_says_nothing(
    server: FakeApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The time is over at once.
    monkeypatch.setattr(api, "WATCH_S", -api.TIMEOUT_S)
    events = server.client().watch(NODES, "100")

    with pytest.raises(ApiAway, match="unreachable"):
        await anext(events)


async def test_refused_request_contains_the_message_of_the_server(server: FakeApiServer) -> None:
    with pytest.raises(ApiRefused, match=r"\(404\): /api/v1/nodes/x not found") as caught:
        await server.client().request("PATCH", f"{NODES}/x", {})
    assert caught.value.status == 404


async def test_wrong_token_is_refused(server: FakeApiServer, tmp_path: Path) -> None:
    (tmp_path / "token").write_text("other")

    with pytest.raises(ApiRefused, match="401"):
        await server.client().list(NODES)


async def test_error_names_an_unreachable_server(server: FakeApiServer) -> None:
    server.is_away = True

    with pytest.raises(ApiAway, match=f"the API server at 127.0.0.1:{server.port} is unreachable"):
        await server.client().list(NODES)


async def test_error_names_a_missing_service_account(tmp_path: Path) -> None:
    client = ApiClient("127.0.0.1", 1, tmp_path / "none")

    with pytest.raises(ApiAway, match=r"none/ca\.crt cannot be read"):
        await client.list(NODES)


@pytest.mark.parametrize(
    ("environ", "message"),
    [({}, "WEAVE_KUBE_API_SERVER"), ({"WEAVE_KUBE_API_SERVER": "a b:1"}, "'a b:1'")],
)
def test_in_cluster_rejects_a_missing_or_invalid_address(
    environ: dict[str, str], message: str
) -> None:
    with pytest.raises(ApiAway, match=message):
        ApiClient.in_cluster(environ)


async def test_watch_reports_only_objects_that_match_its_selector(server: FakeApiServer) -> None:
    """A real API server does this: the client sees an object that stops matching as deleted."""
    path, watched = "/api/v1/namespaces/shop/pods", "/api/v1/pods?fieldSelector=spec.nodeName%3Dn1"
    events = server.client().watch(watched, "100")
    await server.put(f"{path}/other", {"spec": {"nodeName": "n2"}})
    await server.put(f"{path}/other", {"spec": {"nodeName": "n2"}, "status": {}})
    await server.put(f"{path}/own", {"spec": {"nodeName": "n1"}})
    await server.put(f"{path}/own", {"spec": {"nodeName": ""}})

    async with asyncio.timeout(10):
        told = [json.loads(await anext(events)) for _ in range(2)]
    await events.aclose()  # type: ignore[attr-defined]

    assert [(event["type"], event["object"]["metadata"]["name"]) for event in told] == [
        ("ADDED", "own"),
        ("DELETED", "own"),
    ]


async def test_error_does_not_contain_an_invalid_token(
    server: FakeApiServer, tmp_path: Path
) -> None:
    (tmp_path / "token").write_text("se\ncret")

    with pytest.raises(ApiAway, match="invalid path or header") as caught:
        await server.client().list(NODES)

    shown = "".join(traceback.format_exception(caught.value))
    assert "cret" not in shown


async def test_authority_without_key_usage_is_accepted_with_strict_defaults(server, monkeypatch):
    """These are the defaults from Python 3.13 on."""
    create, made = ssl.create_default_context, []

    def strict(**options):
        made.append(create(**options))
        made[-1].verify_flags |= ssl.VERIFY_X509_STRICT
        return made[-1]

    monkeypatch.setattr(ssl, "create_default_context", strict)

    await server.client().list(NODES)

    assert not made[0].verify_flags & ssl.VERIFY_X509_STRICT
    assert made[0].verify_mode is ssl.CERT_REQUIRED


@pytest.mark.parametrize("may_be_stale", [False, True])
async def test_packed_pages_and_later_requests_share_one_connection(server, may_be_stale):
    for number in range(PAGE_ITEMS + 1):
        await server.put(f"{NODES}/n{number}", {"spec": "x" * 1000})
    client = server.client()

    items, _ = await client.pages(
        NODES, lambda text: api.page_of(text, bool), may_be_stale=may_be_stale
    )
    await client.request("PATCH", f"{NODES}/n0", {})

    assert (len(items), server.connections) == (PAGE_ITEMS + 1, 1)
    assert ("resourceVersion" in server.requests[0]) is may_be_stale


async def test_limit_holds_for_the_unpacked_answer(server, monkeypatch):
    monkeypatch.setattr(api, "MAX_OBJECT_BYTES", 25_000)
    await server.put(f"{NODES}/a", {"spec": "x" * 200_000})

    with pytest.raises(ApiAway, match="too long"):
        await server.client().list(NODES)


async def test_read_takes_a_new_connection_when_the_kept_one_is_broken(server):
    client = server.client()
    await client.list(NODES)

    server.cut()

    assert await client.list(NODES) == ([], "100")


async def test_request_is_repeated_after_retry_after_but_not_for_ever(server):
    server.retry_after = ["0"] * (api.MAX_RETRIES + 3)

    with pytest.raises(ApiAway, match="429"):
        await server.client().list(NODES)
    assert await server.client().list(NODES) == ([], "100")


async def test_retry_after_holds_back_only_requests_for_the_same_path(server):
    client, server.retry_after = server.client(), ["500"]
    with pytest.raises(ApiAway, match="429"):
        await anext(client.watch(NODES, "100"))

    held = asyncio.create_task(client.list(NODES))
    for _ in range(5):
        await client.list("/api/v1/pods")

    assert sum(NODES in each for each in server.requests) == 1
    assert held.cancel()
