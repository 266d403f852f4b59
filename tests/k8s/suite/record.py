"""The way of docs/write-policies.md: from no policy to policies that allow only the application."""

import asyncio
import contextlib
import json
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest
import yaml

from cli.tests import browser
from tests.k8s import cluster_dns, enclosure, figures, lasting_clients, proxy, shop, viewing
from tests.k8s.agents import CHART, agents, install, wait_ready
from tests.k8s.cluster import BRIDGE, ROOT, run, wait
from tests.k8s.plugin import plugin, read_until, started, wait_until_healthy
from tests.k8s.residue import clean_helm_uninstall, cleaning_up
from tests.k8s.shop_program import connects
from tests.k8s.suite.policies import output_of
from tests.k8s.workload import address, is_ready, node_of
from tests.kernel.namespaces import Netns
from weave_model.workloads import workload_of

PAGE = (ROOT / "docs" / "write-policies.md").read_text().partition("\n## What the rules")[0]
TURN_ON, LOOK, SUGGEST, APPLY = re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL)
SERVER, OTHER_SERVER = "198.18.0.7", "198.18.0.8"
FLOOD_S = 60
VIEWER = "--as=vera"


@pytest.fixture(scope="module")
def application(cluster):
    outside = Netns(enclosure.PATH.name)
    for each in (SERVER, OTHER_SERVER):
        run("ip", "address", "replace", f"{each}/32", "dev", BRIDGE)
    records = [f"pay.example.org. 30 IN A {SERVER}"]
    with cleaning_up(cluster), contextlib.ExitStack() as stack:
        install(cluster, {})
        cluster.helm(
            "upgrade", "weave-net", str(ROOT / CHART), "-f-", stdin=json.dumps(viewing.VALUES)
        )
        wait_ready(cluster)
        proxy.start(cluster, "nftables")
        stack.callback(proxy.stop, cluster)
        with (
            cluster_dns.running(cluster, cluster.nodes[0], "", records),
            lasting_clients.web_server(outside),
            viewing.bound_role(cluster),
        ):
            cluster.kubectl("apply", "-f", "-", stdin=shop.objects())
            wait("the application runs", partial(is_running, cluster), 180)
            yield
            cluster.kubectl("delete", "namespace", *shop.NAMESPACES, "load")
        clean_helm_uninstall(cluster)


@pytest.mark.timeout(1200)
@pytest.mark.usefixtures("application")
def test_suggestions_allow_the_application_and_nothing_else(cluster, tmp_path, monkeypatch):
    # There kubectl finds the plugin.
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=":")
    shell = partial(run_steps, cluster, tmp_path)
    status, text = plugin(cluster, "policy", "suggest", "-n", "shop")
    assert (status, "--set 'networkPolicy.record={shop}'" in text) == (2, True)
    before = [each["metadata"]["uid"] for each in agents(cluster)]

    shell(TURN_ON.replace("{shop,data}", "{shop,data,load}"))
    wait_until_healthy(cluster)
    flooded = record_under_load(cluster)

    assert [each["metadata"]["uid"] for each in agents(cluster)] == before
    [link] = links(cluster, "load", "flood", "sink")
    assert link["connections"] == flooded
    assert re.search(r"shop/report +data/db:5432 +\d", shell(LOOK))
    assert plugin(cluster, "flows", "--pod", f"shop/{name(pods(cluster)['shop/cart'][0])}")[0] == 0
    assert shell(SUGGEST).count("block no recorded connection") == len(shop.NAMESPACES)
    first = [(tmp_path / f"{each}.yaml").read_text() for each in shop.NAMESPACES]
    print(*first)
    assert not any("# Note:" in each for each in first)
    closing = tmp_path / "closing.yaml"
    closing.write_text(first[1].replace("port: 5432", "port: 5433"))
    status, text = plugin(cluster, "policy", "dry-run", str(closing), VIEWER)
    assert status == 1
    assert re.search(
        r"have blocked \d+ connections from shop/cart to data/db:5432 since \w+day", text
    )

    shell(APPLY)
    replace_pods(cluster)

    assert_application_works(cluster)
    web = pods(cluster)["shop/web"][0]
    assert inside(cluster, web, "call", *[shop.place("data/db")] * 7) == []
    assert_map_shows_the_application(cluster, "workloads")
    assert_all_else_is_blocked(cluster)
    assert_map_shows_the_application(cluster, "workloads-after-a-scan")
    [blocked] = [e for e in links(cluster, "shop", "web", "db") if e["port"] == 5432]
    assert (blocked["connections"], blocked["blocked"]) == (0, 7 + 4)
    for namespace, text in zip(shop.NAMESPACES, first, strict=True):
        again = cluster_output(cluster, f"kubectl weave policy suggest -n {namespace} {VIEWER}")
        assert list(yaml.safe_load_all(again)) == list(yaml.safe_load_all(text))


def assert_map_shows_the_application(cluster, picture):
    """build/screenshots/workloads.png is the picture of the README."""

    async def look(page):
        async with browser.started() as chromium:
            await chromium.open(page)
            await chromium.resize(1400, 760)
            await chromium.until("document.querySelectorAll('.talks .arrow.blocked').length")
            await chromium.picture(picture, is_whole=False)
            boxes = "[...document.querySelectorAll('.talks .box')].map((e) => e.ariaLabel)"
            return await chromium.evaluate(boxes), chromium.errors

    with started(cluster, "web") as web:
        boxes, errors = asyncio.run(look(read_until(web, r"http://\S+")))

    assert {*shop.PORTS, "shop/report", SERVER} <= set(boxes)
    assert errors == []


def run_steps(cluster, folder, commands):
    commands = re.sub(r"oci://\S+ --version \S+", str(ROOT / CHART), commands)
    said = output_of(cluster, f"set -e; cd {folder}; exec 2>&1; {commands} echo done")
    assert said.endswith("done\n"), said
    return said


def cluster_output(cluster, command):
    return output_of(cluster, f"{command} 2>/dev/null")


def links(cluster, namespace, source, destination):
    asked = f"kubectl weave flows -n {namespace} --since 1h -o json {VIEWER}"
    found = map(json.loads, cluster_output(cluster, asked).splitlines())
    return [
        e for e in found if (e["source"]["name"], e["destination"]["name"]) == (source, destination)
    ]


def name(pod):
    return pod["metadata"]["name"]


def pods(cluster):
    """The ready ones, by workload."""
    found = {}
    for pod in filter(is_ready, cluster.get("pods", "-A")["items"]):
        metadata = pod["metadata"]
        workload = workload_of(metadata["namespace"], metadata["name"], metadata.get("labels", {}))
        found.setdefault(str(workload), []).append(pod)
    return found


def is_running(cluster):
    found = pods(cluster)
    wanted = [*shop.PORTS, "load/sink", "load/flood"]
    return all(len(found.get(e, ())) == 1 + (e in ("shop/web", "data/db")) for e in wanted)


def inside(cluster, pod, *words):
    place = "-n", pod["metadata"]["namespace"], name(pod)
    return cluster.kubectl("exec", *place, "--", *shop.PROGRAM, *words).split()


def finished_jobs(cluster):
    jobs = cluster.get("jobs", "-n", "shop")["items"]
    assert not [name(job) for job in jobs if job["status"].get("failed")]
    return {name(job) for job in jobs if job["status"].get("succeeded")}


def webhook_works(cluster, node):
    """The API server of a control-plane node calls a webhook like this."""
    service = cluster.get("service", "-n", "shop", "operator")["spec"]["clusterIP"]
    return bool(node.exec("/usr/bin/python3", *shop.PROGRAM[1:], "call", f"{service}:80").strip())


def record_under_load(cluster):
    """Clients from outside and the webhook's caller use only the nodes of their servers."""
    found = pods(cluster)
    former = {name(job) for job in cluster.get("jobs", "-n", "shop")["items"]}
    with ThreadPoolExecutor() as pool:
        words = "flood", shop.place("load/sink"), str(FLOOD_S)
        flood = pool.submit(inside, cluster, found["load/flood"][0], *words)
        assert connects(f"{node_of(cluster, found['shop/ingress'][0]).address}:{shop.NODE_PORT}")
        assert webhook_works(cluster, node_of(cluster, found["shop/operator"][0]))
        wait("a job has run", lambda: finished_jobs(cluster) - former, 120)
        count = int(flood.result()[0])
    figures.note("connections a second beside the application", f"{count / FLOOD_S:.0f}")
    return count


def replace_pods(cluster):
    """The servers of outside clients move to other nodes."""
    found = pods(cluster)
    left = {found[each][0]["spec"]["nodeName"] for each in ("shop/ingress", "shop/operator")}
    cluster.kubectl("cordon", *left)
    cluster.kubectl("delete", "pods", "-n", "shop", "-l", "app in (ingress,operator)")
    wait("they have moved", partial(is_running, cluster), 180)
    cluster.kubectl("uncordon", *left)
    for namespace in shop.NAMESPACES:
        cluster.kubectl("delete", "pods", "-n", namespace, "-l", "app,app notin (ingress,operator)")
    wait("the application runs again", partial(is_running, cluster), 180)


def assert_application_works(cluster):
    former = {name(job) for job in cluster.get("jobs", "-n", "shop")["items"]}
    wait("a job has run under the policies", lambda: finished_jobs(cluster) - former, 120)
    for workload, listed in pods(cluster).items():
        places = list(map(shop.place, shop.CALLS.get(workload, ())))
        for pod in listed if places and workload != "shop/report" else ():
            assert inside(cluster, pod, "call", *places) == places, workload
    for node in cluster.nodes:
        assert connects(f"{node.address}:{shop.NODE_PORT}"), node.name
        assert webhook_works(cluster, node), node.name


def assert_all_else_is_blocked(cluster):
    """Each pod listens on three ports."""
    found = pods(cluster)
    targets = {
        f"{address(pod)}:{port}": workload if port == own else ""
        for workload, own in shop.PORTS.items()
        for pod in found[workload]
        for port in (own, shop.PROBED, shop.UNUSED)
    }
    others = {
        f"{address(found['load/sink'][0])}:8080": "",
        f"{SERVER}:8080": shop.OUTSIDE,
        f"{OTHER_SERVER}:8080": "",
    }
    tried = 0
    for workload in (*shop.PORTS, "load/flood"):
        for pod in found[workload]:
            every = targets if workload == "load/flood" else targets | others
            places = [each for each in every if not each.startswith(f"{address(pod)}:")]
            wanted = [each for each in places if every[each] in shop.CALLS.get(workload, ())]
            assert inside(cluster, pod, "call", *places) == wanted, workload
            tried += len(places) - len(wanted)
    figures.note("other pairs and ports, all blocked", str(tried))
