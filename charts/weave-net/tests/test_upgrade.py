"""What an upgrade does with the things that are in the cluster, from a fake API server."""

from __future__ import annotations

import base64
import json
from contextlib import nullcontext
from pathlib import Path

import pytest

from tests.k8s.rendering import Object, Refused, one, render
from tests.k8s.seen_cluster import NAME, SECRET, kinds, present, upgraded
from weave_kubernetes.testing.api_server import FakeApiServer
from weave_kubernetes.testing.fixtures import server

__all__ = ["present", "server"]


async def test_upgrade_keeps_the_secret(
    server: FakeApiServer, present: Object, tmp_path: Path
) -> None:
    assert one(await upgraded(server, tmp_path, {}), "Secret", NAME)["data"] == present["data"]


async def test_secret_that_helm_generates_has_full_strength(server, present, tmp_path):
    del server.objects[f"/api/v1/namespaces/kube-system/secrets/{NAME}"]

    secret = one(await upgraded(server, tmp_path, {}), "Secret", NAME)

    assert len(base64.b64decode(secret["data"]["password"])) == 48


async def test_upgrade_does_not_delete_the_secret_that_it_uses(
    server: FakeApiServer, present: Object, tmp_path: Path
) -> None:
    """Helm deletes an object of its own that the chart no longer has."""
    values = {"mesh": {"secret": {"existingSecret": NAME}}}

    with pytest.raises(Refused, match="Helm has created this Secret and would delete it now"):
        await upgraded(server, tmp_path, values)

    del present["metadata"]
    assert await upgraded(server, tmp_path, values)


async def test_upgrade_that_turns_encryption_off_keeps_sleeve_until_the_next_one(
    server: FakeApiServer, present: Object, tmp_path: Path
) -> None:
    """Nodes without WireGuard in the kernel get encrypted packets until all nodes have changed."""
    path = "/apis/apps/v1/namespaces/kube-system/daemonsets/weave-net"
    server.objects[path] = one(render({"encryption": "on"}), "DaemonSet")

    first = await upgraded(server, tmp_path, {"encryption": "off"})
    server.objects[path] = one(first, "DaemonSet")
    second = await upgraded(server, tmp_path, {"encryption": "off"})

    names = [{each["metadata"]["name"] for each in items} for items in (first, second)]
    assert ["weave-net-sleeve" in found for found in names] == [True, False]


@pytest.mark.parametrize(
    ("ready", "ranges", "reason"),
    [
        (3, ["10.32.0.0/12", "FD00::/48"], ""),
        (3, ["10.64.0.0/12"], "the running cluster uses 10.32.0.0/12 and cannot change to 10.64"),
        (3, ["10.32.0.0/12", "fd01::/48"], "the running cluster uses fd00::/48 and cannot change"),
        (3, ["10.0.0.0/10", "fd00::/40"], ""),
        (3, ["10.0.0.0/8"], "contains 10.200.0.1 of the Node n1"),
        (3, ["fd00::/8"], "contains fd99::1 of the Node n1"),
        (3, ["10.32.0.0/13"], "give a range that contains it"),
        # The first range did not fit to the nodes.
        (0, ["10.64.0.0/12"], ""),
    ],
)
async def test_upgrade_keeps_the_range_of_a_running_cluster(
    server: FakeApiServer,
    present: Object,
    tmp_path: Path,
    ready: int,
    ranges: list[str],
    reason: str,
) -> None:
    agents = one(render({"ipam": {"ranges": ["10.32.0.0/12", "fd00::/48"]}}), "DaemonSet")
    path = "/apis/apps/v1/namespaces/kube-system/daemonsets/weave-net"
    server.objects[path] = agents | {"status": {"numberReady": ready}}

    with pytest.raises(Refused, match=reason) if reason else nullcontext():
        assert await upgraded(server, tmp_path, {"ipam": {"ranges": ranges}})


async def test_upgrade_keeps_the_range_that_agents_have_recorded(server, present, tmp_path):
    agents = {"apiVersion": "apps/v1", "kind": "DaemonSet", "status": {"numberReady": 3}}
    record = {"apiVersion": "v1", "kind": "ConfigMap", "data": {"ranges": "1:MTAuMjQ0LjAuMC8xNg=="}}
    server.objects["/apis/apps/v1/namespaces/kube-system/daemonsets/weave-net"] = agents
    server.objects["/api/v1/namespaces/kube-system/configmaps/weave-net"] = record

    assert await upgraded(server, tmp_path, {"ipam": {"ranges": ["10.240.0.0/12"]}})
    assert await upgraded(server, tmp_path, {"ipam": {"defaultSubnets": ["10.244.1.0/24"]}})
    with pytest.raises(Refused, match="to add fd00::/48, give both"):
        await upgraded(server, tmp_path, {"ipam": {"ranges": ["fd00::/48"]}})
    with pytest.raises(Refused, match=r"uses 10\.244\.0\.0/16 and cannot change"):
        await upgraded(server, tmp_path, {"ipam": {"ranges": ["10.32.0.0/12"]}})


FINISHED = {"name": "next", "port": 6793, "ipam": {"ranges": ["10.48.0.0/12"]}}
MIGRATING = FINISHED | {"migration": {"from": "10.40.0.0/16"}}
OUR_SETS = "/apis/apps/v1/namespaces/kube-system/daemonsets"


def listed(server, path, *items):
    server.objects[path] = {
        "apiVersion": "v1",
        "kind": "List",
        "items": [{"kind": "Item"} | each for each in items],
    }


def run_release(server, values):
    agents = server.objects[f"{OUR_SETS}/next"] = one(render(values), "DaemonSet", "next")
    agents["metadata"]["annotations"] = SECRET["metadata"]["annotations"]
    listed(server, OUR_SETS, agents)


def run_old_network(server, image, *env):
    spec = {"template": {"spec": {"containers": [{"image": image, "env": env}]}}}
    listed(
        server,
        "/apis/apps/v1/daemonsets",
        {"metadata": {"namespace": "ns", "name": "old"}, "spec": spec},
    )


@pytest.mark.parametrize("change", [{"name": "other"}, {"port": 6783}])
async def test_upgrade_cannot_change_name_or_port(server, present, tmp_path, change):
    run_release(server, FINISHED)

    with pytest.raises(Refused, match="set name=next and port=6793"):
        await upgraded(server, tmp_path, FINISHED | change)


async def test_weave_net_needs_another_port_and_its_password_encryption(server, present, tmp_path):
    password = {"name": "WEAVE_PASSWORD", "valueFrom": {"secretKeyRef": {"name": "a"}}}
    run_old_network(server, "weaveworks/weave-kube:2.8.1", password)

    with pytest.raises(Refused, match="set encryption=on"):
        await upgraded(server, tmp_path, MIGRATING)
    with pytest.raises(Refused, match="port=6783 beside Weave Net"):
        await upgraded(server, tmp_path, MIGRATING | {"encryption": "on", "port": 6783})
    assert await upgraded(server, tmp_path, MIGRATING | {"encryption": "on"})


async def test_empty_password_of_weave_net_needs_no_encryption(server, present, tmp_path):
    reference = {"secretKeyRef": {"name": "a", "key": "k"}}
    secret = server.objects["/api/v1/namespaces/ns/secrets/a"] = SECRET | {"data": {"k": ""}}
    run_old_network(server, "weave-kube", {"name": "WEAVE_PASSWORD", "valueFrom": reference})

    assert await upgraded(server, tmp_path, MIGRATING)
    secret["data"]["k"] = "eA=="
    with pytest.raises(Refused, match="set encryption=on"):
        await upgraded(server, tmp_path, MIGRATING)
    run_old_network(server, "weave-kube", {"name": "EXTRA_ARGS", "value": "--password=x"})
    with pytest.raises(Refused, match="set encryption=on"):
        await upgraded(server, tmp_path, MIGRATING)


async def test_finish_is_refused_too_early_and_can_be_repeated(server, present, tmp_path):
    async def init_containers():
        agents = one(await upgraded(server, tmp_path, FINISHED), "DaemonSet", "next")
        return [each["name"] for each in agents["spec"]["template"]["spec"]["initContainers"]]

    server.objects["/api/v1"]["resources"] += kinds("v1", "pods", "Pod")["resources"]
    run_release(server, MIGRATING)
    run_old_network(server, "ghcr.io/flannel-io/flannel:v0.26.0")
    status = {"podIPs": [{"ip": "fd00::5"}, {"ip": "10.40.0.5"}]}
    listed(
        server, "/api/v1/pods", {"metadata": {"namespace": "ns", "name": "web"}, "status": status}
    )

    with pytest.raises(Refused, match="such as ns/web"):
        await init_containers()
    status["phase"] = "Succeeded"
    with pytest.raises(Refused, match="ns/old still runs flannel"):
        await init_containers()
    run_old_network(server, "flannel/exporter:1")
    spec = {"containers": [{"image": "flannel/flannel:v0.26.0"}]}
    listed(server, "/api/v1/pods", {"metadata": {"namespace": "ns", "name": "a"}, "spec": spec})
    with pytest.raises(Refused, match="pod ns/a still runs flannel"):
        await init_containers()
    spec["containers"] = [{"name": "calico-node", "image": "mirror/node:v3.32.1"}]
    with pytest.raises(Refused, match="pod ns/a still runs Calico"):
        await init_containers()
    listed(server, "/api/v1/pods")
    assert await init_containers() == ["init", "finish"]

    run_release(server, FINISHED)
    record = {"migrated-from": "1:" + base64.b64encode(b"10.40.0.0/16").decode()}
    server.objects["/api/v1/namespaces/kube-system/configmaps/next"] = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "data": record,
    }
    assert await init_containers() == ["init"]
    listed(
        server,
        "/api/v1/nodes",
        {"metadata": {"annotations": {"weave-net.io/migration": "finishing: a rule"}}},
    )
    assert await init_containers() == ["init", "finish"]


async def test_finished_migration_does_not_begin_again(server, present, tmp_path):
    server.objects["/api/v1/namespaces/kube-system/configmaps/next"] = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "data": {"migrated-from": "1:" + base64.b64encode(b"10.40.0.0/16").decode()},
    }
    run_release(server, MIGRATING)
    assert await upgraded(server, tmp_path, MIGRATING)

    run_release(server, FINISHED)
    with pytest.raises(Refused, match="the migration is finished"):
        await upgraded(server, tmp_path, MIGRATING)

    run_old_network(server, "flannel/flannel:v0.26.0")
    assert await upgraded(server, tmp_path, MIGRATING)


FROM_K3S = FINISHED | {"migration": {"from": "10.42.0.0/16", "k3s": True}}


def run_k3s(server, *flags, parts=""):
    server.objects["/api/v1/nodes"]["items"][0]["metadata"]["annotations"] = {
        "k3s.io/node-args": json.dumps(["server", *flags]),
        "weave-net.io/k3s": parts,
    }


async def test_move_from_k3s_needs_its_value(server, present, tmp_path):
    run_k3s(server)

    with pytest.raises(Refused, match=r"migration\.k3s=true"):
        await upgraded(server, tmp_path, MIGRATING)
    assert await upgraded(server, tmp_path, FROM_K3S)
    run_k3s(server, "--flannel-backend", "none")
    assert await upgraded(server, tmp_path, MIGRATING)


async def test_finish_waits_for_k3s_on_each_node(server, present, tmp_path):
    off = "--flannel-backend", "none", "--disable-network-policy"
    server.objects["/api/v1"]["resources"] += kinds("v1", "pods", "Pod")["resources"]
    listed(server, "/api/v1/pods")
    run_release(server, FROM_K3S)

    for flags in ((), off[:2], (*off, "false")):
        run_k3s(server, *flags)
        with pytest.raises(Refused, match="k3s on n1 still runs flannel or"):
            await upgraded(server, tmp_path, FINISHED)
    run_k3s(server, *off, parts="flannel,policies")
    with pytest.raises(Refused, match="still runs flannel on n1"):
        await upgraded(server, tmp_path, FINISHED)
    run_k3s(server, *off, "true", parts="policies")

    text = json.dumps(await upgraded(server, tmp_path, FINISHED))
    assert "K3S_POLICIES" in text
    assert "/var/lib/rancher/k3s/data/cni" in text


RETRIES = {"install": {"remediation": {"retries": 3}}}
UNINSTALLS = {"upgrade": {"remediation": {"retries": 3, "strategy": "uninstall"}}}
INSTALLERS = {
    "helm.cattle.io/v1": ("HelmChart", "HelmChartConfig"),
    "helm.toolkit.fluxcd.io/v2": ("HelmRelease",),
}


@pytest.mark.parametrize(
    ("specs", "is_upgrade", "cleans"),
    [
        ({}, False, True),
        ({"HelmChart": {}}, True, False),
        ({"HelmChart": {"failurePolicy": "reinstall"}}, False, False),
        ({"HelmChart": {"failurePolicy": "abort"}, "HelmChartConfig": {}}, True, True),
        ({"HelmChart": {"targetNamespace": "other"}}, True, True),
        ({"HelmChart": {}, "HelmChartConfig": {"failurePolicy": "retry"}}, True, True),
        ({"HelmRelease": {}}, False, True),
        ({"HelmRelease": RETRIES}, False, False),
        ({"HelmRelease": RETRIES}, True, True),
        ({"HelmRelease": RETRIES | {"releaseName": "other"}}, False, True),
        ({"HelmRelease": RETRIES | {"targetNamespace": "kube-system"}}, False, True),
        ({"HelmRelease": {"upgrade": RETRIES["install"]}}, True, True),
        ({"HelmRelease": UNINSTALLS}, True, False),
    ],
)
async def test_uninstall_after_a_failure_keeps_the_network(
    server, present, tmp_path, specs, is_upgrade, cleans
):
    options = [f"--is-upgrade={is_upgrade}"]
    for api, names in INSTALLERS.items():
        resources = [kinds(api, f"{kind.lower()}s", kind)["resources"][0] for kind in names]
        server.objects[f"/apis/{api}"] = kinds(api, "", "") | {"resources": resources}
        options += [f"--api-versions={api}/{kind}" for kind in names]
        for kind in specs.keys() & names:
            metadata = {"name": "weave-net", "namespace": "kube-system"}
            item = {"apiVersion": api, "kind": kind, "metadata": metadata, "spec": specs[kind]}
            listed(server, f"/apis/{api}/{kind.lower()}s", item)
            server.objects[f"/apis/{api}/namespaces/kube-system/{kind.lower()}s/weave-net"] = item

    items = await upgraded(server, tmp_path, {}, *options)

    assert ("post-delete" in str(items)) is cleans
    assert ("weave-net.io/no-node" in str(items)) is not cleans
    assert ("resource-policy" in str(one(items, "Secret", NAME))) is not cleans


def required(*terms):
    wanted = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": list(terms)}}
    return {"affinity": {"nodeAffinity": wanted}}


def label(key, operator, *values):
    return {"matchExpressions": [{"key": key, "operator": operator, "values": list(values)}]}


@pytest.fixture
def pools(server, present):
    """Agents run on the Nodes `a` and `b`, and not on `windows`."""
    linux = {"kubernetes.io/os": "linux"}
    cordon = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}
    gpu = {"key": "gpu", "value": "big", "effect": "NoSchedule"}
    server.objects["/api/v1/nodes"]["items"] = [
        {"metadata": {"name": name, "labels": labels}, "spec": {"taints": taints}}
        for name, labels, taints in (
            ("a", linux | {"pool": "general", "cores": "8"}, [cordon]),
            ("b", linux, [gpu]),
            ("windows", {}, []),
        )
    ]
    path = "/apis/apps/v1/namespaces/kube-system/daemonsets/weave-net"
    server.objects[path] = one(render(), "DaemonSet")


@pytest.mark.parametrize(
    ("values", "left"),
    [
        ({"nodeSelector": {"pool": "genral"}}, "a,b"),
        ({"nodeSelector": {"pool": "general"}}, "b"),
        ({"nodeSelector": {"pool": "general"}, "removeAgentFrom": ["b"]}, ""),
        ({"nodeSelector": {"pool": "genral"}, "removeAgentFrom": ["b"]}, "a,b"),
        ({"nodeSelector": None}, ""),
        (required(label("pool", "NotIn", "general")), "a"),
        (required(label("cores", "Gt", "4"), label("pool", "DoesNotExist")), ""),
        (required(label("cores", "Lt", "4"), {}), "a,b"),
        (required({"matchFields": label("metadata.name", "In", "b")["matchExpressions"]}), "a"),
        ({"tolerations": []}, "b"),
        ({"tolerations": [{"key": "gpu", "value": "small"}]}, "b"),
        ({"tolerations": [{"operator": "Exists", "effect": "NoExecute"}]}, "b"),
        ({"tolerations": [{"key": "gpu", "value": "big"}]}, ""),
    ],
)
async def test_upgrade_takes_the_agent_only_off_named_nodes(server, pools, tmp_path, values, left):
    with pytest.raises(Refused, match=f"removeAgentFrom={{{left}}}") if left else nullcontext():
        assert await upgraded(server, tmp_path, values)
