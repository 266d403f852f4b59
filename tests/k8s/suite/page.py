"""One tab of `kubectl weave web` stays open while agents are replaced and nodes are cut off."""

import asyncio
import contextlib
import json

import pytest
import pytest_asyncio

from cli.tests import browser
from cli.tests.web.test_page import submit, text_of
from tests.k8s import enclosure
from tests.k8s.agents import CHART, agents, all_ready, wait_ready
from tests.k8s.cluster import ROOT, run, wait
from tests.k8s.plugin import SYSTEM, interrupt, read_until, started
from tests.k8s.traffic import PORT
from tests.k8s.workload import deploy, failures, is_ready, remove, running

HEALTHY = """document.querySelector('header:not(:has(.lost)) .good')
    && document.querySelectorAll('.node.good').length === 3"""
STALE = "document.querySelector('header .lost') && !document.querySelector('header .good')"
EXAMINED = "[aria-label=Examination]"
POLICY = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "store"},
    "spec": {
        "podSelector": {"matchLabels": {"app": "store"}},
        "ingress": [{"from": [{"podSelector": {"matchLabels": {"trusted": "yes"}}}]}],
    },
}

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest.fixture(scope="module")
def shop(cluster):
    """Only one of the two pods of `till` may call `store`."""
    deploy(cluster, "till", 2)
    deploy(cluster, "store", 2)
    tills = running(cluster, "till")
    cluster.kubectl("label", "pod", tills[0]["metadata"]["name"], "trusted=yes")
    cluster.kubectl("create", "-f-", stdin=json.dumps(POLICY))
    yield tills, running(cluster, "store")
    cluster.kubectl("delete", "networkpolicy", "store")
    remove(cluster, "till", "store")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def tab(cluster, shop):
    with started(cluster, "web") as web:
        async with browser.started() as chromium:
            await chromium.open(read_until(web, r"http://\S+"))
            await chromium.resize(1366, 768)
            await until(chromium, HEALTHY)
            # A reload would lose this.
            await chromium.evaluate("window.isFirstLoad = true")
            yield chromium
            assert await chromium.evaluate("window.isFirstLoad")
            assert [each for each in chromium.errors if "Failed to load" not in each] == []
        interrupt(web)


async def until(tab, condition):
    """Nodes take longer than the browser waits."""
    try:
        async with asyncio.timeout(180):
            while not await tab.evaluate(f"Boolean({condition})"):  # noqa: ASYNC110 - in a browser
                await asyncio.sleep(0.2)
    except TimeoutError:
        await tab.picture("k8s-failed")
        pytest.fail(f"{condition} is not true of: {await tab.evaluate('document.body.innerText')}")


async def serving_node(cluster, tab):
    summary = await tab.evaluate(text_of(".summary"))
    return next(node for node in cluster.nodes if f"seen from {node.name}" in summary)


@contextlib.contextmanager
def cut_off(node):
    link = "ip", "link", "set", f"{enclosure.LINKS}u{node.number}"
    run(*link, "down")
    try:
        yield
    finally:
        run(*link, "up")


async def assert_is_right(cluster, tab, shop, picture):
    """The matrix and Examine agree with real connections."""
    tills, stores = shop
    await until(tab, HEALTHY)
    await tab.evaluate(submit(".ports", port=PORT))
    for cell in ("till to default/store: some", "store to default/store: denied"):
        await until(tab, f"document.querySelector('[aria-label^=\"default/{cell}\"]')")
    question = {"from": "default/till", "to": "default/store", "number": PORT}
    await tab.evaluate(submit('[aria-label="One connection"]', **question))
    await until(tab, f"document.querySelector('{EXAMINED} pre')")
    await tab.picture(picture)

    told = await tab.evaluate(text_of(f"{EXAMINED} pre"))
    assert tills[1]["metadata"]["name"] in told
    assert "The connection fails" in told
    assert [len(failures(cluster, [each], stores[:1], "fetch")) for each in tills] == [0, 1]

    far = next(e for e in stores if e["spec"]["nodeName"] != tills[1]["spec"]["nodeName"])
    one, other = (f"default/{each['metadata']['name']}" for each in (tills[1], far))
    await tab.evaluate(submit('[aria-label="One connection"]', **{"from": one, "to": other}))
    await until(tab, f"document.querySelector('{EXAMINED} pre')?.innerText.includes({other!r})")
    assert "The connection fails" in await tab.evaluate(text_of(f"{EXAMINED} pre"))


async def test_page_outlives_a_rollout(cluster, tab, shop):
    before = {pod["metadata"]["uid"] for pod in agents(cluster)}

    cluster.kubectl("rollout", "restart", *SYSTEM, "daemonset/weave-net")
    await asyncio.to_thread(wait, "the update is through", lambda: all_ready(cluster), 240)

    assert before.isdisjoint(pod["metadata"]["uid"] for pod in agents(cluster))
    await assert_is_right(cluster, tab, shop, "k8s-1-after-rollout")


async def test_page_leaves_a_node_that_is_cut_off_and_names_it(cluster, tab, shop):
    node = await serving_node(cluster, tab)

    with cut_off(node):
        await until(tab, STALE)
        await tab.picture("k8s-2-stale", is_whole=False)
        await until(tab, f"document.querySelector('.node.bad[aria-label^={node.name}]')")
        await until(tab, "document.querySelectorAll('.problem').length === 1")
        await tab.picture("k8s-3-cut-off", is_whole=False)
        assert await serving_node(cluster, tab) != node
        assert node.name in await tab.evaluate(text_of(".problem"))
        assert await tab.evaluate("document.querySelectorAll('.node.good').length") == 2

    await until(tab, "document.body.innerText.includes('reachable again')")
    await asyncio.to_thread(wait_ready, cluster)
    await assert_is_right(cluster, tab, shop, "k8s-4-healed")


@pytest.mark.nightly
async def test_page_outlives_the_pod_of_web_enabled(cluster, shop):
    upgrade = "upgrade", "weave-net", str(ROOT / CHART), "--reuse-values"
    pods = "pods", *SYSTEM, "-l", "app=weave-net-web"
    has_all_flows = (
        "[...document.querySelectorAll('h2')].some((e) => e.innerText === 'Connections')"
    )
    cluster.helm(*upgrade, "--set=web.enabled=true")
    wait_ready(cluster, timeout_s=300)
    wait("the page runs", lambda: any(map(is_ready, cluster.get(*pods)["items"])), 120)

    with started(cluster, "web") as web:
        async with browser.started() as chromium:
            await chromium.open(read_until(web, r"http://\S+"))
            await chromium.resize(1366, 768)
            await until(chromium, f"{HEALTHY} && {has_all_flows}")
            first = await chromium.evaluate(text_of(".time .end"))
            cluster.kubectl("rollout", "restart", *SYSTEM, "deployment/weave-net-web")
            await until(chromium, f"{text_of('.time .end')} !== {first!r} && {has_all_flows}")
            await assert_is_right(cluster, chromium, shop, "k8s-5-web-enabled")

    cluster.helm(*upgrade, "--set=web.enabled=false")
    wait_ready(cluster, timeout_s=300)
