"""docs/sites.md: a control plane at a hoster, and two workers behind masquerading routers.

The page's own commands make the cluster, with kubeadm. Run this suite alone.
"""

import base64
import json
import os
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from tests.k8s import certificates, figures, plugin, traffic
from tests.k8s.agents import agents, wait_ready
from tests.k8s.binaries import find
from tests.k8s.cluster import FOLDER, ClusterError, run, wait
from tests.k8s.conformance import image, suites
from tests.k8s.migration.page import Page
from tests.k8s.monitoring import FETCH
from tests.k8s.sites import webhook
from tests.k8s.sites.machines import Sites
from tests.k8s.sites.network import only_encrypted, renumber, with_optional_ports
from tests.k8s.suite.conformance import LOGS, assert_sample_passes, each_sample
from tests.k8s.workload import IMAGE, failures, server_pod

pytestmark = pytest.mark.nightly
each_worker = pytest.mark.parametrize("worker", ["node2", "node3"])

PYTHON = "/usr/bin/python3"
WEBHOOK_PORT = 8443


@pytest.fixture(scope="module")
def machines():
    made = Sites()
    try:
        made.make([])
        wait("all machines have booted", lambda: all(map(made.is_booted, made.nodes)), 300)
        yield made
    finally:
        if not os.environ.get("KEEP"):
            made.down()


@pytest.fixture(scope="module")
def page(machines):
    return Page(machines, FOLDER, "sites.md")


@pytest.fixture(scope="module")
def joined(machines, page):
    """A cluster without a pod network."""
    first = machines.control_plane
    prepare = page.take("Prepare each machine")
    for node in machines.nodes:
        machines.type(node, prepare)
    machines.type(first, page.take("Start the control plane"), PUBLIC=first.address)
    machines.adopt()
    join = machines.type(first, page.take("Join the workers"))
    for node in machines.workers:
        machines.type(node, join)
    wait("all Nodes exist", lambda: len(machines.get("nodes")["items"]) == len(machines.nodes))
    for node in machines.nodes:
        addresses = machines.get("node", node.name)["status"]["addresses"]
        assert {"type": "InternalIP", "address": node.address} in addresses
    for node in machines.workers:
        # Otherwise the tests would pass without a tunnel.
        with pytest.raises(ClusterError, match="timed out"):
            first.exec(PYTHON, "-c", FETCH, f"http://{node.address}:10250")
    return machines


@pytest.fixture(scope="module")
def cluster(joined, page):
    commands = page.take("Install weave-net")
    start = time.monotonic()

    def until_logs(node):
        wait(f"`kubectl logs` reaches {node.name}", lambda: gives_logs(joined, node), 300)
        return time.monotonic() - start

    with ThreadPoolExecutor() as pool:
        waiting = pool.map(until_logs, joined.workers)
        print(joined.type(joined.control_plane, commands))
        seconds = sorted(waiting)
    figures.note("from helm install to kubectl logs, first worker", f"{seconds[0]:.0f} s")
    figures.note("from helm install to kubectl logs, both workers", f"{seconds[-1]:.0f} s")
    wait_ready(joined)
    return joined


def gives_logs(cluster, node):
    names = [
        e["metadata"]["name"] for e in agents(cluster) if e["spec"].get("nodeName") == node.name
    ]
    words = "logs", *plugin.SYSTEM, "--request-timeout=2s", "-c", "router"
    return any(cluster.kubectl(*words, name, check=False) for name in names)


def apply(cluster, kind, name, api="v1", **fields):
    metadata = {"name": name, "labels": {"app": name}}
    item = {"apiVersion": api, "kind": kind, "metadata": metadata, **fields}
    cluster.kubectl("apply", "-f", "-", stdin=json.dumps(item))


def start_pod(cluster, name, node, spec):
    apply(cluster, "Pod", name, spec=spec | {"nodeName": node})
    cluster.kubectl("wait", "--for=condition=Ready", "--timeout=100s", f"pod/{name}")
    return cluster.get("pod", name)


@pytest.fixture(scope="module")
def pods(cluster):
    """A server on each worker. It has the name of its node, and answers and logs that."""
    spec = server_pod()
    (container,) = spec["containers"]
    container["command"][:0] = "sh", "-c", 'hostname; exec "$@"', "-"
    container["readinessProbe"] = {"tcpSocket": {"port": traffic.PORT}, "periodSeconds": 2}
    return {node.name: start_pod(cluster, node.name, node.name, spec) for node in cluster.workers}


def sides(cluster, name):
    """The worker of this name, and the other one."""
    return sorted(cluster.workers, key=lambda node: node.name != name)


def fetch_in(cluster, pod, url):
    return cluster.kubectl("exec", pod, "--", "python3", "-c", FETCH, url)


def test_last_step_of_the_page_finds_no_fault(cluster, page):
    """A reader needs some time to install the plugin."""
    plugin.wait_until_healthy(cluster)

    with with_optional_ports():
        said = cluster.type(cluster.control_plane, page.take("Check"))

    print(said)
    results = plugin.results(said)
    assert {results[name] for name in ("agents", "pairs", "node-to-pod", "encryption")} == {"ok"}
    assert page.unused == set()
    plugin.wait_until_clean(cluster)


@each_worker
@pytest.mark.usefixtures("pods")
def test_logs(cluster, worker):
    with only_encrypted():
        assert cluster.kubectl("logs", worker) == f"{worker}\n"


@each_worker
@pytest.mark.usefixtures("pods")
def test_exec_carries_a_megabyte_each_way(cluster, worker):
    text = "0123456789" * 100_000

    with only_encrypted():
        echoed = cluster.kubectl("exec", "-i", worker, "--", "cat", stdin=text)

    assert (len(echoed), echoed == text) == (len(text), True)


@each_worker
@pytest.mark.usefixtures("pods")
def test_port_forward(cluster, worker):
    kubectl = find("kubectl"), f"--kubeconfig={cluster.kubeconfig}"
    command = [*kubectl, "port-forward", "--address=127.0.0.1", worker, f":{traffic.PORT}"]

    with only_encrypted(), subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as forward:
        try:
            local = plugin.read_until(forward, r"127\.0\.0\.1:\d+")
            answer = run(PYTHON, "-c", FETCH, f"http://{local}")
        finally:
            forward.terminate()

    assert answer.strip() == worker


def test_pods_of_both_homes_exchange_large_pages(cluster, pods):
    near, far = pods.values()

    with only_encrypted():
        assert failures(cluster, [near], [far], "download") == []
        assert failures(cluster, [far], [near], "download") == []


@pytest.fixture(params=[("node2", False), ("node3", True)], ids=["pod", "hostNetwork"])
def hook(cluster, request):
    """The name of a webhook behind a Service. It gets the ConfigMaps that have this name as app."""
    worker, host_network = request.param
    name = f"hook-{worker}"
    authority, pem = certificates.of_service(f"{name}.default.svc")
    script = Path(webhook.__file__).read_text()
    container = {
        "name": "main",
        "image": IMAGE,
        "command": ["python3", "-c", script, name, str(WEBHOOK_PORT)],
        "env": [{"name": "PEM", "value": pem.decode()}],
        "readinessProbe": {"tcpSocket": {"port": WEBHOOK_PORT}, "periodSeconds": 2},
    }
    spec = server_pod(host_network=host_network) | {"containers": [container]}
    ports = [{"port": 443, "targetPort": WEBHOOK_PORT}]
    apply(cluster, "Service", name, spec={"selector": {"app": name}, "ports": ports})
    start_pod(cluster, name, worker, spec)
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"]}
    entry = {
        "name": f"{name}.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "objectSelector": {"matchLabels": {"app": name}},
        "rules": [rule | {"resources": ["configmaps"]}],
        "clientConfig": {
            "service": {"namespace": "default", "name": name},
            "caBundle": base64.b64encode(authority).decode(),
        },
    }
    kind = "MutatingWebhookConfiguration"
    apply(cluster, kind, name, "admissionregistration.k8s.io/v1", webhooks=[entry])
    wait_for_service(cluster.control_plane, name)
    yield name
    cluster.kubectl("delete", f"{kind},service,pod", name)


def wait_for_service(node, name):
    def has_endpoint():
        return f"default/{name} -> " in node.exec("iptables-save", "-t", "nat")

    wait(f"kube-proxy of {node.name} has an endpoint of {name}", has_endpoint)


def test_api_server_calls_a_webhook_on_a_worker(cluster, hook):
    item = {"apiVersion": "v1", "kind": "ConfigMap"}
    item["metadata"] = {"name": hook, "labels": {"app": hook}}

    def admitted():
        words = "create", "--dry-run=server", "-o=json", "-f", "-"
        return json.loads(cluster.kubectl(*words, stdin=json.dumps(item))).get("data")

    with only_encrypted():
        # A call that fails raises an error.
        wait("the API server knows the webhook", admitted)
        assert admitted() == {"admitted-by": hook}


@pytest.fixture(scope="module")
def exporters(cluster):
    """The address of the metrics of each worker."""
    urls = {node.name: f"http://{node.address}:9100/metrics" for node in cluster.workers}
    for node in cluster.workers:
        folder = node.folder / "metrics"
        folder.mkdir(exist_ok=True)
        (folder / "machine.prom").write_text(f'machine{{name="{node.name}"}} 1\n')
        options = (
            f"--web.listen-address={node.address}:9100",
            f"--collector.textfile.directory={folder}",
        )
        cluster.start_program(node, "node-exporter", "prometheus-node-exporter", *options)
        fetch = PYTHON, "-c", FETCH, urls[node.name]
        wait("the exporter answers", partial(node.exec, *fetch, check=False))
    return urls


def assert_is_from(worker, metrics):
    assert "node_exporter_build_info" in metrics
    assert f'machine{{name="{worker}"}} 1' in metrics


@each_worker
def test_control_plane_scrapes_a_worker(cluster, exporters, worker):
    with only_encrypted():
        metrics = cluster.control_plane.exec(PYTHON, "-c", FETCH, exporters[worker])

    assert_is_from(worker, metrics)


@each_worker
@pytest.mark.usefixtures("pods")
def test_pod_of_the_other_home_scrapes_a_worker(cluster, exporters, worker):
    _, other = sides(cluster, worker)

    with only_encrypted():
        metrics = fetch_in(cluster, other.name, exporters[worker])

    assert_is_from(worker, metrics)


@each_worker
@pytest.mark.usefixtures("pods")
def test_node_port_of_a_worker_leads_to_a_pod_of_the_other_home(cluster, worker):
    entry, other = sides(cluster, worker)
    spec = {"type": "NodePort", "selector": {"app": other.name}, "ports": [{"port": traffic.PORT}]}
    apply(cluster, "Service", other.name, spec=spec)
    port = cluster.get("service", other.name)["spec"]["ports"][0]["nodePort"]
    fetch = PYTHON, "-c", FETCH, f"http://{entry.address}:{port}"
    wait_for_service(entry, other.name)

    with only_encrypted():
        # The router is a client on the LAN.
        answers = entry.on_router(*fetch), entry.exec(*fetch)

    assert [each.strip() for each in answers] == [other.name] * 2


def test_plugin_finds_no_fault_with_only_the_necessary_ports(cluster):
    assert plugin.plugin(cluster, "check", "--skip", "pod-to-node", "--skip", "nodeport")[0] == 0
    plugin.wait_until_clean(cluster)


def test_worker_is_back_after_its_router_got_another_public_address(cluster):
    worker = cluster.workers[0]

    renumber(worker)

    seconds = wait("`kubectl logs` works", lambda: gives_logs(cluster, worker), 120)
    figures.note("from a new public address to kubectl logs", f"{seconds:.0f} s")
    plugin.wait_until_healthy(cluster)


@pytest.fixture(scope="module")
def prepared(cluster, tmp_path_factory):
    LOGS.mkdir(parents=True, exist_ok=True)
    image.load(cluster, tmp_path_factory.mktemp("conformance"))
    suites.define_cluster_policies(cluster)
    return cluster


@each_sample
def test_sample_of_the_conformance_suites_passes(prepared, together):
    """The control plane has its taint, so all pods run on the workers."""
    assert_sample_passes(prepared, together)
