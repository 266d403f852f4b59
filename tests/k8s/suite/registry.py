"""`make publish` to a real registry, and an installation from there."""

import json
import os
import re
import socket
import urllib.request

import pytest

from tests.k8s import binaries
from tests.k8s.agents import agents, wait_ready
from tests.k8s.cluster import REGISTRY, ROOT, KubeNode, run, wait
from tests.k8s.downloads import ARCHITECTURES
from tests.k8s.residue import clean_helm_uninstall
from weave_model.version import VERSION

pytestmark = pytest.mark.usefixtures("clean_cluster")


@pytest.fixture
def registry(cluster):
    node = cluster.nodes[0]
    storage = {"filesystem": {"rootdirectory": str(node.folder / "registry")}}
    settings = node.folder / "registry.yaml"
    settings.write_text(
        json.dumps({"version": 0.1, "storage": storage, "http": {"addr": REGISTRY}})
    )
    cluster.start_program(node, "registry", "docker-registry", "serve", str(settings))

    def listens():
        with socket.socket() as client:
            return client.connect_ex((node.address, int(REGISTRY.partition(":")[2]))) == 0

    wait("the registry listens", listens)
    yield f"{REGISTRY}/network"
    node.exec("pkill", "-x", "docker-registry")


@pytest.fixture
def late(cluster):
    node = KubeNode(len(cluster.nodes) + 1)
    yield node
    if node.folder.exists():
        cluster.remove_machine(node)
    cluster.kubectl("delete", "node", node.name, "--ignore-not-found")


@pytest.mark.nightly
@pytest.mark.timeout(3600)
def test_node_that_joins_later_pulls_the_published_image(cluster, registry, late):
    options = " ".join(["--plain-http", *(f"--arch={each}" for each in ARCHITECTURES)])
    run(
        *("env", f"PATH={binaries.find('helm').parent}:{os.environ['PATH']}"),
        "make",
        "-C",
        str(ROOT),
        "publish",
        f"REGISTRY={registry}",
        f"ARGS={options}",
        timeout_s=3000,
    )

    chart = f"oci://{registry}/charts/weave-net"
    cluster.helm("install", "weave-net", chart, "--version", VERSION, "--plain-http")
    wait_ready(cluster)
    cluster.start_node(late, images="pause.tar")
    wait("the new node has an agent", lambda: len(agents(cluster)) == 4, 120)
    wait_ready(cluster, nodes=4, timeout_s=240)

    digest, platforms = _index()
    named = {f"{registry}/weave-net:{VERSION}@{digest}"}
    manifest = (ROOT / "build/publish/weave-net.yaml").read_text()
    assert platforms == ARCHITECTURES
    assert {each["image"] for pod in agents(cluster) for each in pod["spec"]["containers"]} == named
    assert set(re.findall(r'image: "(.*)"', manifest)) == named
    assert "Succeeded" in cluster.helm("test", "weave-net")
    # A runtime cannot remove a pod after its network is gone.
    wait(
        "the test pods are gone", lambda: not any(n.exec("ls", "/run/netns") for n in cluster.nodes)
    )
    clean_helm_uninstall(cluster)


def _index():
    request = urllib.request.Request(
        f"http://{REGISTRY}/v2/network/weave-net/manifests/{VERSION}",
        headers={"Accept": "application/vnd.oci.image.index.v1+json"},
    )
    with urllib.request.urlopen(request, timeout=30) as answer:
        platforms = [each["platform"]["architecture"] for each in json.load(answer)["manifests"]]
        return answer.headers["Docker-Content-Digest"], platforms
