"""What the server of `kubectl weave web` answers."""

import asyncio
import contextlib
import json
import socket
import threading
import urllib.error
import urllib.request
from dataclasses import replace

import pytest

from cli.tests.web import applications
from cli.tests.web.plugin import KEY, page_of, serving
from weave_cli.cluster import web_proxy
from weave_cli.console.failure import Unusable

EDGES = applications.well_known()
MAP = "workloads/60/"


async def get(address):
    def ask():
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(address) as page:
            return json.load(page)

    while (answer := await asyncio.to_thread(ask)) is None:
        pass
    return answer


def arrows(drawing):
    names = [f"{box['namespace']}/{box['name']}".lstrip("/") for box in drawing["boxes"]]
    return {(names[e["source"]], names[e["destination"]]): e for e in drawing["arrows"]}


async def test_map_has_all_nodes_and_the_rest_comes_from_the_pod(tmp_path):
    async with serving(tmp_path, EDGES, "--node=n2") as plugin:
        drawing, state = await get(plugin.address + MAP), await get(f"{plugin.address}now/0")

    assert sum(box["kind"] == "pod" for box in drawing["boxes"]) == 32
    assert (drawing["missing"], drawing["remarks"]) == ([], [])
    assert len(state["nodes"]) == 3


async def test_api_server_nodes_visitors_and_names_have_their_own_boxes(tmp_path):
    async with serving(tmp_path, EDGES) as plugin:
        found = arrows(await get(plugin.address + MAP))

    assert found.keys() >= {
        ("monitoring/prometheus-k8s", "API server"),
        ("monitoring/prometheus-k8s", "nodes"),
        ("API server", "cert-manager/cert-manager-webhook"),
        ("through a node", "ingress-nginx/ingress-nginx-controller"),
        ("argocd/argocd-server", "argocd/Service argocd-redis"),
    }
    [git] = found["argocd/argocd-repo-server", "git.example.com"]["ports"]
    assert (git["connections"], git["ends"].count("198.51.")) == (3 * 140, 3)


async def test_blocked_call_does_not_get_the_time_of_one_that_worked(tmp_path):
    blocked = next(each for each in EDGES if each.blocked)
    async with serving(tmp_path, [replace(blocked, answered=1)]) as plugin:
        drawing = await get(plugin.address + MAP)

    assert [e["ports"][0]["is_timed"] for e in drawing["arrows"] if e["is_blocked"]] == [False]


async def test_each_question_finds_the_present_agents(tmp_path):
    async with serving(tmp_path, EDGES, refused=["agent-n3"]) as plugin:
        before = await get(plugin.address + MAP)
        kept = [e for e in plugin.cluster["objects"] if e["metadata"]["name"] != "agent-n3"]
        plugin.change(objects=[*kept, applications.running("new-n3", "n3", {"name": "weave-net"})])
        after = await get(plugin.address + MAP)

    assert (before["missing"], after["missing"]) == (["n3"], [])
    assert "agent-n3 is forbidden" in before["remarks"][0]


async def test_map_needs_no_right_to_list_services(tmp_path):
    async with serving(tmp_path, EDGES, refused=["services"]) as plugin:
        drawing = await get(plugin.address + MAP)

    assert sum(box["kind"] == "pod" for box in drawing["boxes"]) == 32
    assert "services is forbidden" in drawing["remarks"][0]


async def test_permanent_pod_draws_the_map_for_a_user_without_exec(tmp_path):
    pod = applications.running("page", "n1", {"app": "weave-net-web"})
    objects = [*applications.objects(EDGES), pod]
    async with serving(tmp_path, EDGES, objects=objects, refused=["exec"]) as plugin:
        assert ("shop/web", "shop/cart") in arrows(await get(plugin.address + MAP))


@pytest.mark.parametrize("labels", [{}, {"app": "weave-net-web"}], ids=["agent", "web.enabled"])
async def test_same_address_leads_to_the_next_pod(tmp_path, labels):
    objects = [*applications.objects(EDGES), applications.running("page", "n1", labels)]
    async with page_of(4, "other") as page, serving(tmp_path, EDGES, objects=objects) as plugin:
        plugin.change(page=page)
        async with asyncio.timeout(60):
            nodes = ()
            while len(nodes) != 4:
                await asyncio.sleep(0.1)
                with contextlib.suppress(OSError):
                    nodes = (await get(f"{plugin.address}now/0"))["nodes"]


async def test_map_says_how_to_turn_recording_on(tmp_path):
    empty = applications.records([]).items()
    records = {name: replace(each, since=each.until, namespaces=()) for name, each in empty}
    async with serving(tmp_path, [], records=records) as plugin:
        assert "networkPolicy.record={*}" in (await get(plugin.address + MAP))["off"]


async def test_nothing_is_served_without_the_key(tmp_path):
    async with serving(tmp_path, EDGES) as plugin:
        key = plugin.address.split("/")[3]
        root = plugin.address.removesuffix(f"{key}/")
        for path in ("", key, MAP, f"{KEY}/now/0", f"{key}x/now/0", f"{key}/workloads/x"):
            with pytest.raises(urllib.error.HTTPError, match="404") as refusal:
                await get(root + path)
            refusal.value.close()


def test_slow_map_is_drawn_once(monkeypatch):
    asked, may_end = [], threading.Event()

    def draw(*question):
        asked.append(question)
        may_end.wait(60)
        return b"{}"

    monkeypatch.setattr(web_proxy, "_WAIT_S", 0)
    with web_proxy.Proxy(0, draw) as proxy, proxy.serving():
        path = f"/{proxy.url.split('/')[3]}/{MAP}shop"
        early = [proxy.answer(path)[2] for _ in range(2)]
        may_end.set()
        monkeypatch.setattr(web_proxy, "_WAIT_S", 60)

        assert (early, proxy.answer(path)[2]) == ([b"null"] * 2, b"{}")
        assert (asked, proxy.server_address[0]) == ([(60, "shop")], "127.0.0.1")


def test_used_port_is_named():
    with socket.create_server(("127.0.0.1", 0)) as used:
        port = used.getsockname()[1]
        with pytest.raises(Unusable, match=f"cannot listen on --port 127.0.0.1:{port}"):
            web_proxy.Proxy(port, lambda *_: None)
