"""With migration.from, an agent begins only beside a network that a migration can leave."""

import asyncio
import json

import pytest

from weave_gossip.config import Config
from weave_installer.preflight.gate import Preflight
from weave_kubernetes.survey import prefixes
from weave_kubernetes.testing import foreign
from weave_kubernetes.testing.fixtures import server
from weave_runtime.filesystem import conflists
from weave_runtime.filesystem.conflists import Conflist, Conflists, Rank
from weave_runtime.problems import problem_file
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import eventually

__all__ = ["server"]

NODE, AGENT = "/api/v1/nodes/n1", "/api/v1/namespaces/kube-system/pods/agent"
OWN = "/api/v1/namespaces/kube-system/pods/weave-net"
SWITCHED = {"/api/v1/nodes/n2": {"metadata": {"labels": {"weave-net.io/switched": "true"}}}}
CALICO = "/apis/crd.projectcalico.org/v1"
PINNED = {
    "IP_AUTODETECTION_METHOD": "kubernetes-internal-ip",
    "FELIX_IPTABLESMARKMASK": "0xf1500",
    "FELIX_NFTABLESMARKMASK": "0xf1500",
}
K3S = {"k3s.io/node-args": json.dumps(["server"])}


def node(ready="True", **annotations):
    labels = {"node-role.kubernetes.io/control-plane": "true"}
    metadata = {"name": "n1", "annotations": annotations, "labels": labels}
    return {"metadata": metadata, "status": {"conditions": [{"type": "Ready", "status": ready}]}}


def agent(name="agent", image="x", **values):
    values = {"FELIX_DEFAULTENDPOINTTOHOSTACTION": "ACCEPT"} | values
    env = [{"name": key, "value": value} for key, value in values.items()]
    spec = {
        "nodeName": "n1",
        "hostNetwork": True,
        "containers": [{"name": name, "image": image, "env": env}],
        "volumes": [{"hostPath": {"path": "/etc/cni/net.d"}}],
    }
    owners = [{"kind": "DaemonSet", "name": name}]
    metadata = {"namespace": "kube-system", "name": "agent", "ownerReferences": owners}
    return {"metadata": metadata, "spec": spec}


def listed(name, **spec):
    return {"items": [{"metadata": {"name": name}, "spec": spec}]}


def calico(**values):
    pool = {"cidr": "192.168.0.0/16", "vxlanMode": "Always"}
    return {
        AGENT: agent("calico-node", **values),
        f"{CALICO}/felixconfigurations": listed("default"),
        f"{CALICO}/ippools": listed("default", **pool),
    }


def flannel(backend):
    published = {"flannel.alpha.coreos.com/backend-type": backend}
    return {AGENT: agent(image="flannel/flannel:v0.28.1"), NODE: node(**published)}


async def obstacle(server, tmp_path, plugin, objects):
    """Empty: the agent begins."""
    for path, item in ({NODE: node()} | objects).items():
        await server.put(path, item)
    (tmp_path / "gossip").mkdir()
    used = (Conflist(f"05-{plugin}.conflist", "net", plugin, Rank.BEFORE_OURS),) if plugin else ()
    conflists.write(tmp_path, Conflists(others=used))
    config = Config(
        kube_node="n1",
        run_dir=tmp_path,
        socket_path=tmp_path / "gossip/api.sock",
        http_addr="",
        migration_from=prefixes("192.168.0.0/16"),
        ipalloc_range=prefixes("10.48.0.0/12"),
    )
    waiting = asyncio.create_task(Preflight(server.client(), config).await_free_node())
    await eventually(lambda: waiting.done() or problem_file.read(tmp_path / "gossip"))
    if waiting.done():
        return waiting.result() or ""
    (problem,) = problem_file.read(tmp_path / "gossip")
    await cancel_until_done(waiting)
    assert "weave-net has changed nothing here" in problem.cause
    return str(problem)


@pytest.mark.parametrize(
    ("plugin", "objects", "words"),
    [
        ("cilium-cni", {AGENT: agent()}, "Cilium serves this node"),
        ("multus", calico(**PINNED), "works only beside"),
        ("aws-cni", calico(**PINNED), "the VPC CNI of AWS serves this node"),
        ("calico", {}, "works only beside"),
        ("", {OWN: {"metadata": {"labels": {"name": "weave-net"}}}}, "outside of cni.confDir"),
        ("", {AGENT: agent("cilium"), NODE: node("False")}, "kube-system/cilium"),
        ("calico", calico() | SWITCHED, "Calico would take an address of weave-net"),
        ("calico", calico(), "Calico would take an address of weave-net"),
        ("calico", calico(**PINNED | {"FELIX_IPTABLESMARKMASK": ""}), "clear the packet marks"),
        ("calico", calico(**PINNED, FELIX_BPFENABLED="true"), "eBPF"),
        (
            "calico",
            calico(**PINNED) | {f"{CALICO}/hostendpoints": listed("v")},
            "host endpoints v",
        ),
        # On a node that joins, Calico may write its conflist after our start.
        ("", calico() | {NODE: node("False")}, "Calico would take an address of weave-net"),
        ("flannel", flannel("wireguard"), "the backend wireguard"),
    ],
)
async def test_agent_waits_and_says_why(server, tmp_path, plugin, objects, words):
    assert words in await obstacle(server, tmp_path, plugin, objects)


@pytest.mark.parametrize(
    ("plugin", "objects"),
    [
        ("calico", calico(**PINNED)),
        ("flannel", flannel("vxlan")),
        ("weave-net", {AGENT: agent(image="weaveworks/weave-kube:2.8.1")}),
        ("", {NODE: node(**K3S)}),
        ("", {NODE: node("False")}),
        # Its old pods must reach the pods that have moved.
        ("calico", calico(**PINNED) | SWITCHED | {f"{CALICO}/hostendpoints": listed("v")}),
        ("calico", calico() | {NODE: node(**{"weave-net.io/migration": "beside"})}),
    ],
)
async def test_agent_begins(server, tmp_path, plugin, objects):
    assert await obstacle(server, tmp_path, plugin, objects) == ""


async def test_waiting_agent_names_the_policies_of_the_other_network(server, tmp_path):
    await foreign.put_foreign(server, foreign.CILIUM_V2, "ciliumnetworkpolicies", "shop/db")

    assert "shop/db" in await obstacle(server, tmp_path, "cilium-cni", {})
