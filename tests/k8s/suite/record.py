"""The way of docs/write-policies.md: to policies that allow only the application, and onwards."""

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
from tests.k8s.cluster import BRIDGE, ROOT, UNDERLAY, KubeNode, run, wait
from tests.k8s.conformance.suites import cluster_policy_definition, define_cluster_policies
from tests.k8s.plugin import SYSTEM, plugin, read_until, started, wait_until_healthy
from tests.k8s.residue import clean_helm_uninstall, cleaning_up
from tests.k8s.shop_program import connects
from tests.k8s.suite.policies import output_of
from tests.k8s.workload import address, is_ready, node_of
from tests.kernel.namespaces import Netns
from weave_model.workloads import workload_of

PAGE = (ROOT / "docs" / "write-policies.md").read_text()
TURN_ON, LOOK, SUGGEST, APPLY, CLOSE, DROPPED, ALLOW, UPDATE, PIPELINE = re.findall(
    r"```sh\n(.*?)```", PAGE.replace("10.0.1.0/24", f"{UNDERLAY}.0/24"), re.DOTALL
)
RECORDED = "{shop,data,load,kube-system}"
SERVER, OTHER_SERVER, MOVED_SERVER = "198.18.0.7", "198.18.0.8", "198.18.0.9"
FLOOD_S = 60
VIEWER = "--as=vera"
BY_HAND = """\
---
# The directory, which only a login calls.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: ldap, namespace: shop }
spec:
    podSelector: { matchLabels: { app: web } }
    policyTypes: [ Egress ]
    egress:
    - to: [ { ipBlock: { cidr: 198.18.1.0/24 } } ]  # ask first
"""


@pytest.fixture(scope="module")
def serve_name(cluster):
    """Runs the application. The function gives its outside server an address."""
    outside = Netns(enclosure.PATH.name)
    for each in (SERVER, OTHER_SERVER, MOVED_SERVER):
        run("ip", "address", "replace", f"{each}/32", "dev", BRIDGE)
    with cleaning_up(cluster), contextlib.ExitStack() as stack:
        install(cluster, {})
        cluster.helm(
            "upgrade", "weave-net", str(ROOT / CHART), "-f-", stdin=json.dumps(viewing.VALUES)
        )
        wait_ready(cluster)
        proxy.start(cluster, "nftables")
        stack.callback(proxy.stop, cluster)
        with (
            contextlib.ExitStack() as dns,
            lasting_clients.web_server(outside),
            viewing.bound_role(cluster),
        ):

            def serve(address):
                dns.close()
                records = [f"pay.example.org. 30 IN A {address}"]
                dns.enter_context(cluster_dns.running(cluster, cluster.nodes[0], "", records))

            serve(SERVER)
            cluster.kubectl("apply", "-f", "-", stdin=shop.objects())
            wait("the application runs", partial(is_running, cluster), 180)
            yield serve
            cluster.kubectl("delete", "namespace", *shop.NAMESPACES, "load")
            cluster.kubectl("delete", "networkpolicies", "--all", *SYSTEM)
            cluster.kubectl("delete", "--ignore-not-found", "-f", str(cluster_policy_definition()))
        clean_helm_uninstall(cluster)


@pytest.mark.timeout(2400)
def test_suggestions_stay_right_while_the_application_changes(
    cluster, serve_name, tmp_path, monkeypatch
):
    # There kubectl finds the plugin.
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=":")
    shell = partial(run_steps, cluster, tmp_path)
    record_the_application(cluster, shell)
    close_the_application(cluster, shell, tmp_path)
    replace_pods(cluster)
    assert_application_works(cluster)
    web = pods(cluster)["shop/web"][0]
    assert inside(cluster, web, "call", *[shop.place("data/db")] * 7) == []
    assert_map_shows_the_application(cluster, "workloads")
    assert_all_else_is_blocked(cluster, SERVER)
    assert_map_shows_the_application(cluster, "workloads-after-a-scan")
    [blocked] = [e for e in links(cluster, "shop", "web", "db") if e["port"] == 5432]
    assert (blocked["connections"], blocked["blocked"]) == (0, 7 + 4)
    first = suggested(cluster, shell, tmp_path)

    with further_node(cluster) as node:
        serve_name(MOVED_SERVER)
        release(cluster, node, 2)
        assert_application_works(cluster, node)
        operator, kubelet = pods(cluster)["shop/operator"][0], f"{node.address}:10250"
        assert inside(cluster, operator, "call", kubelet) == [kubelet]
        assert_all_else_is_blocked(cluster, MOVED_SERVER)
        assert suggested(cluster, shell, tmp_path) == first

        forget_the_record(cluster, shell, node)
        assert re.search(
            r"Unused: egress .* data/suggested-cache", shell(UPDATE.replace("shop", "data"))
        )
        assert suggested(cluster, shell, tmp_path) == first
        shell(APPLY)
        release(cluster, node, 3)
        assert_application_works(cluster, node)

        add_a_workload(cluster, shell, tmp_path)
        assert_all_else_is_blocked(cluster, MOVED_SERVER)


def record_the_application(cluster, shell):
    status, text = plugin(cluster, "policy", "suggest", "-n", "shop")
    assert (status, "--set 'networkPolicy.record={shop}'" in text) == (2, True)
    before = [each["metadata"]["uid"] for each in agents(cluster)]

    shell(TURN_ON.replace("{shop,data}", RECORDED))
    wait_until_healthy(cluster)
    shell("kubectl rollout restart -n data deployment/cache\n")
    shell("kubectl rollout status -n data deployment/cache\n")
    for number in (7, 8):
        migrate(cluster, number)
    flooded = record_under_load(cluster)

    assert [each["metadata"]["uid"] for each in agents(cluster)] == before
    [link] = links(cluster, "load", "flood", "sink")
    assert link["connections"] == flooded
    seen = shell(LOOK)
    assert re.search(r"shop/report +data/db:5432 +\d", seen)
    assert re.search(r"shop/checkout +pay.example.org", seen)
    assert plugin(cluster, "flows", "--pod", f"shop/{name(pods(cluster)['shop/cart'][0])}")[0] == 0


def close_the_application(cluster, shell, folder):
    assert shell(SUGGEST).count("block no recorded connection") == len(shop.NAMESPACES)
    closing = folder / "closing.yaml"
    closing.write_text((folder / "data.yaml").read_text().replace("port: 5432", "port: 5433"))
    for option in ((), ("--recorded",)):
        status, text = plugin(cluster, "policy", "dry-run", *option, str(closing), VIEWER)
        assert status == 1
        assert re.search(r"blocked \d+ connections from shop/cart to data/db:5432", text)
    shell(APPLY)
    file = folder / "shop.yaml"
    open_egress = file.read_text()
    assert "shop.yaml is unchanged" in shell(UPDATE)

    status, text = plugin(cluster, "policy", "suggest", "--update", str(file), "--names")
    assert (status, "kubectl apply --server-side" in text) == (2, True)
    file.write_text(f"{open_egress}\t- broken\n")
    status, text = plugin(cluster, "policy", "suggest", "--update", str(file))
    assert (status, f"line {open_egress.count(chr(10)) + 1}" in text) == (2, True)
    assert file.read_text() == f"{open_egress}\t- broken\n"
    file.write_text(open_egress + BY_HAND)
    define_cluster_policies(cluster)
    said = shell(CLOSE)

    assert said.count("block no recorded connection") == len(shop.NAMESPACES)
    assert "Note:" not in said
    assert (BY_HAND in file.read_text(), SERVER in file.read_text()) == (True, False)
    print(file.read_text(), (folder / "data.yaml").read_text())
    shell(PIPELINE)
    shell(APPLY)
    shell(
        f"kubectl weave policy suggest -n kube-system --ingress-only --nodes {UNDERLAY}.0/24"
        " > system.yaml; kubectl apply -f system.yaml\n"
    )


def suggested(cluster, shell, folder):
    """The files after an update, and what the viewer gets from the policies in the cluster."""
    for namespace in shop.NAMESPACES:
        assert f"{namespace}.yaml is unchanged" in shell(UPDATE.replace("shop", namespace))
    asked = [f"kubectl weave policy suggest -n {e} --names {VIEWER}" for e in shop.NAMESPACES]
    printed = [cluster_output(cluster, each) for each in asked]
    files = [(folder / f"{each}.yaml").read_text() for each in shop.NAMESPACES]
    for text, file in zip(printed, files, strict=True):
        assert rules_of(text) == rules_of(file.replace(BY_HAND, ""))
    return printed, files


def rules_of(text):
    return {each["metadata"]["name"]: each["spec"] for each in yaml.safe_load_all(text)}


@contextlib.contextmanager
def further_node(cluster):
    node = KubeNode(len(cluster.nodes) + 1)
    cluster.start_node(node)
    try:
        wait_ready(cluster, node.number, 300)
        proxy.start(cluster, "nftables", [node])
        yield node
    finally:
        cluster.kubectl("drain", node.name, "--ignore-daemonsets", "--force", check=False)
        cluster.remove_machine(node)
        cluster.kubectl("delete", "node", node.name)
        cluster.kubectl(
            "delete", "pods", "-A", "--force", f"--field-selector=spec.nodeName={node.name}"
        )


def migrate(cluster, number):
    cluster.kubectl("apply", "-f", "-", stdin=shop.migration(number))
    wait("the migration has run", lambda: f"migrate-{number}" in finished_jobs(cluster), 120)


def release(cluster, node, number):
    """Its Job runs on this node."""
    others = [each.name for each in cluster.nodes]
    cluster.kubectl("cordon", *others)
    migrate(cluster, 7 + number)
    cluster.kubectl("uncordon", *others)
    [job] = cluster.get("pods", "-n", "shop", "-l", f"job-name=migrate-{7 + number}")["items"]
    assert job["spec"]["nodeName"] == node.name
    cluster.kubectl("apply", "-f", "-", stdin=shop.release(f"{number}.0"))
    old = "pods", "-A", "-l", f"app,team,app!=sink,app.kubernetes.io/version!={number}.0"
    wait("the release runs", lambda: not cluster.get(*old)["items"] and is_running(cluster), 300)


def forget_the_record(cluster, shell, further):
    """As after eight days."""
    nodes = [*cluster.nodes, further]
    shell(
        TURN_ON.replace(
            "--set 'networkPolicy.record={shop,data}'", "--set-json 'networkPolicy.record=[]'"
        )
    )
    wait(
        "recording is off",
        lambda: not any("weave-record" in e.exec("nft", "list", "tables") for e in nodes),
        180,
    )
    files = [file for node in nodes for file in (node.folder / "weave/npc/record-1").glob("*")]
    assert files
    for file in files:
        file.unlink()
    shell(TURN_ON.replace("{shop,data}", RECORDED))
    wait(
        "recording is on",
        lambda: all("weave-record" in e.exec("nft", "list", "tables") for e in nodes),
        180,
    )
    wait("calls are recorded", lambda: links(cluster, "shop", "cart", "db"))
    assert not links(cluster, "data", "cache", "")


def add_a_workload(cluster, shell, folder):
    cluster.kubectl("apply", "-f", "-", stdin=shop.search())
    wait("the new workload runs", lambda: "shop/search" in pods(cluster), 120)
    found, place = pods(cluster), shop.place("shop/search")
    web, line = found["shop/web"][0], ALLOW.partition(" >>")[0]
    assert inside(cluster, found["shop/search"][0], "call", f"{OTHER_SERVER}:8080") == []
    assert inside(cluster, web, "call", place) == []
    wait("the call is listed", lambda: line in shell(DROPPED))
    assert (
        "kubectl weave policy allow shop/web"
        in plugin(cluster, "why", "shop/deploy/web", "shop/svc/search")[1]
    )

    print(shell(ALLOW))

    wait("the call works", lambda: inside(cluster, web, "call", place) == [place])
    assert inside(cluster, found["shop/cart"][0], "call", place) == []
    assert "shop.yaml is unchanged" in shell(UPDATE)
    assert re.search(r"Removed: .* shop/ldap", shell(f"{UPDATE.strip()} --prune\n"))
    assert "# ask first" in (folder / "shop.yaml").read_text()


def assert_map_shows_the_application(cluster, picture):
    async def look(page):
        async with browser.started() as chromium:
            await chromium.open(page)
            await chromium.resize(1400, 760)
            await chromium.until("document.querySelector('.talks .arrow.blocked')")
            await chromium.click(".zoom button")
            await chromium.until("document.querySelector('.box[data-name=\"shop/web\"]')")
            assert not await chromium.evaluate("!!document.querySelector('.partial')")
            await chromium.picture(picture, is_whole=False)
            boxes = "[...document.querySelectorAll('.talks .box')].map((e) => e.dataset.name)"
            return await chromium.evaluate(boxes), chromium.errors

    with started(cluster, "web") as web:
        boxes, errors = asyncio.run(look(read_until(web, r"http://\S+")))

    assert {*shop.PORTS, "shop/report", "pay.example.org", "API server"} <= set(boxes)
    assert errors == []


def run_steps(cluster, folder, commands):
    commands = re.sub(r"oci://\S+ --version \S+", str(ROOT / CHART), commands)
    said = output_of(cluster, f"set -e; cd {folder}; exec 2>&1; {commands} echo done")
    print(said)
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


def assert_application_works(cluster, *further):
    former = {name(job) for job in cluster.get("jobs", "-n", "shop")["items"]}
    wait("a job has run under the policies", lambda: finished_jobs(cluster) - former, 120)
    for workload, listed in pods(cluster).items():
        places = list(map(shop.place, shop.CALLS.get(workload, ())))
        for pod in listed if places and workload != "shop/report" else ():
            assert inside(cluster, pod, "call", *places) == places, workload
    for node in (*cluster.nodes, *further):
        assert connects(f"{node.address}:{shop.NODE_PORT}"), node.name
        assert webhook_works(cluster, node), node.name


def assert_all_else_is_blocked(cluster, server):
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
        f"{server}:8080": shop.OUTSIDE,
        f"{OTHER_SERVER}:8080": "",
    }
    tried = 0
    for workload in (*shop.PORTS, "load/flood"):
        for pod in found[workload]:
            if workload == "shop/checkout":
                # Its address is open only after a lookup.
                assert inside(cluster, pod, "call", shop.OUTSIDE)
            every = targets if workload == "load/flood" else targets | others
            places = [each for each in every if not each.startswith(f"{address(pod)}:")]
            wanted = [each for each in places if every[each] in shop.CALLS.get(workload, ())]
            assert inside(cluster, pod, "call", *places) == wanted, workload
            tried += len(places) - len(wanted)
    figures.note("other pairs and ports, all blocked", str(tried))
