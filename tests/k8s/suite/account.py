"""What the token of a running agent may write. All writes are dry runs, which pass admission."""

import json
import ssl
import urllib.error
import urllib.request

import pytest

from tests.k8s.agents import CHART, agents, wait_ready
from tests.k8s.cluster import FOLDER, HOST, ROOT, TOKEN, ClusterError

SYSTEM = ("-n", "kube-system")
OWN, OTHER = "/api/v1/nodes/node1", "/api/v1/nodes/node2"
MAPS = "/api/v1/namespaces/kube-system/configmaps"
SHARED = f"{MAPS}/weave-net"
AGENTS = "/apis/apps/v1/namespaces/kube-system/daemonsets/weave-net"
OURS = {"key": "weave-net.io/not-ready", "effect": "NoSchedule"}
FOREIGN = {"key": "example.com/kept", "effect": "PreferNoSchedule"}
OWNERS = [{"apiVersion": "v1", "kind": "Namespace", "name": "gone", "uid": "u"}]


def metadata(**fields):
    return {"metadata": fields}


def taints(*wanted):
    return {"spec": {"taints": list(wanted)}}


def condition(kind, status, **more):
    return {"status": {"conditions": [{"type": kind, "status": status, **more}]}}


def configmap(name, content=None, **fields):
    return metadata(name=name, **fields) | (content or {})


ALLOWED = {
    "our taint": (OWN, taints(FOREIGN, OURS)),
    "our annotation": (OWN, metadata(annotations={"weave-net.io/migration": "beside"})),
    "our condition": (f"{OWN}/status", condition("NetworkUnavailable", "False", message="new")),
    "a key": (SHARED, {"data": {"ipam_2freturns": "9:"}}),
    "many keys": (SHARED, {"data": {f"k{n}": "1:" + "A" * 960 for n in range(1000)}}),
}
# The last item is a part of the refusal.
FORBIDDEN = {
    "our taint elsewhere": (OTHER, taints(OURS), "own Node"),
    "eviction elsewhere": (OTHER, taints({"key": "x", "effect": "NoExecute"}), "own Node"),
    "condition elsewhere": (f"{OTHER}/status", condition("NetworkUnavailable", "True"), "own Node"),
    "annotation elsewhere": (OTHER, metadata(annotations={"weave-net.io/a": "b"}), "own Node"),
    "foreign taint": (OWN, taints(FOREIGN, {"key": "x", "effect": "NoSchedule"}), "be added"),
    "our key with NoExecute": (OWN, taints(FOREIGN, OURS | {"effect": "NoExecute"}), "be added"),
    "another effect": (OWN, taints(FOREIGN | {"effect": "NoExecute"}), "be added"),
    "removal of a taint": (OWN, taints(), "be removed"),
    "cordon": (OWN, {"spec": {"unschedulable": True}}, "spec"),
    "provider": (OWN, {"spec": {"providerID": "other://1"}}, "spec"),
    "label": (OWN, metadata(labels={"node-restriction.kubernetes.io/a": "b"}), "labels"),
    "label of a migration": (OWN, metadata(labels={"weave-net.io/switched": "true"}), "labels"),
    "removal of a label": (OWN, metadata(labels={"kubernetes.io/os": None}), "labels"),
    "label through the status": (f"{OWN}/status", metadata(labels={"a": "b"}), "labels"),
    "foreign annotation": (OWN, metadata(annotations={"k3s.io/node-args": "[]"}), "metadata"),
    "finalizer": (OWN, metadata(finalizers=["example.com/a"]), "metadata"),
    "owner": (OWN, metadata(ownerReferences=OWNERS), "metadata"),
    "owner through the status": (f"{OWN}/status", metadata(ownerReferences=OWNERS), "metadata"),
    "readiness": (f"{OWN}/status", condition("Ready", "False"), "status"),
    "new condition": (f"{OWN}/status", condition("KernelDeadlock", "True"), "status"),
    "no conditions": (f"{OWN}/status", {"status": {"conditions": None}}, "status"),
    "address": (
        f"{OWN}/status",
        {"status": {"addresses": [{"type": "ExternalIP", "address": "192.0.2.1"}]}},
        "status",
    ),
    "capacity": (f"{OWN}/status", {"status": {"capacity": {"cpu": "1000"}}}, "status"),
    "kube-proxy": (MAPS, configmap("kube-proxy"), "be created"),
    "kubeadm-config": (MAPS, configmap("kubeadm-config"), "be created"),
    "chart values": (MAPS, configmap("weave-net-settings"), "be created"),
    "new one with an owner": (MAPS, configmap("weave-net", ownerReferences=OWNERS), "be created"),
    "new immutable one": (MAPS, configmap("weave-net", {"immutable": True}), "changeable"),
    "new one with a finalizer": (MAPS, configmap("weave-net", finalizers=["a.b/c"]), "deletable"),
    "immutable": (SHARED, {"immutable": True}, "changeable"),
    "binary data": (SHARED, {"binaryData": {"a": "eA=="}}, "changeable"),
    "owner of the ConfigMap": (SHARED, metadata(ownerReferences=OWNERS), "metadata"),
    "label of the ConfigMap": (SHARED, metadata(labels={"a": "b"}), "metadata"),
    "escaped format": (SHARED, {"data": {"_77eave.format": "1:OSA5"}}, "the format"),
    "format": (SHARED, {"data": {"weave.format": "1:OSA5"}}, "the format"),
    "DaemonSet": (AGENTS, metadata(annotations={"a": "b"}), "cannot patch"),
}


def refusal(headers, path, body):
    """Empty if the API server would make the change."""
    method, kind = ("POST", "json") if path == MAPS else ("PATCH", "strategic-merge-patch+json")
    request = urllib.request.Request(
        f"https://{HOST}:6443{path}?dryRun=All",
        json.dumps(body).encode(),
        headers | {"Content-Type": f"application/{kind}"},
        method=method,
    )
    context = ssl.create_default_context(cafile=str(FOLDER / "ca.crt"))
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    try:
        with urllib.request.urlopen(request, timeout=30, context=context):
            return ""
    except urllib.error.HTTPError as error:
        with error:
            return f"{error.code} {json.load(error)['message']}"


def bearer(token):
    return {"Authorization": f"Bearer {token.strip()}"}


AS_UNINSTALL_JOB = bearer(TOKEN) | {
    "Impersonate-User": "system:serviceaccount:kube-system:weave-net-uninstall",
    "Impersonate-Extra-authentication.kubernetes.io%2fnode-name": "node2",
}


def assert_uninstall_job_is_limited():
    """It may take our marks off Nodes, and wake its DaemonSet. The manifests must be applied."""

    def pods(spec):
        return f"{AGENTS}-uninstall", {"spec": {"template": {"spec": spec}}}

    assert refusal(AS_UNINSTALL_JOB, *ALLOWED["our condition"]) == ""
    assert refusal(AS_UNINSTALL_JOB, *pods({"nodeSelector": {"a": "b"}})) == ""
    other_image = {"initContainers": [{"name": "clean", "image": "other"}]}
    assert "only the nodeSelector" in refusal(AS_UNINSTALL_JOB, *pods(other_image))
    for what in ("eviction elsewhere", "our taint elsewhere"):
        assert "be added" in refusal(AS_UNINSTALL_JOB, *FORBIDDEN[what][:2])
    for what in ("cordon", "capacity"):
        path, body, reason = FORBIDDEN[what]
        assert reason in refusal(AS_UNINSTALL_JOB, path, body)


@pytest.fixture(scope="module")
def agent(cluster):
    """The credentials of the agent on node1, whose Node has a taint of another program."""
    # The tests before this one have installed it. Alone, this fixture does.
    if not agents(cluster):
        cluster.helm("install", "weave-net", str(ROOT / CHART))
    wait_ready(cluster)
    [pod] = (each for each in agents(cluster) if each["spec"]["nodeName"] == "node1")
    file = "/var/run/secrets/kubernetes.io/serviceaccount/token"
    taint = "{key}:{effect}".format(**FOREIGN)
    cluster.kubectl("taint", "node", "node1", taint)
    yield bearer(cluster.kubectl("exec", *SYSTEM, pod["metadata"]["name"], "--", "cat", file))
    cluster.kubectl("taint", "node", "node1", f"{taint}-")


@pytest.mark.parametrize("what", ALLOWED)
def test_agent_may_write(agent, what):
    assert refusal(agent, *ALLOWED[what]) == ""


@pytest.mark.parametrize("what", FORBIDDEN)
def test_agent_may_not_write(agent, what):
    path, body, reason = FORBIDDEN[what]

    told = refusal(agent, path, body)

    assert told.startswith("403 ")
    assert reason in told.rpartition("denied request")[2]


def test_token_without_a_node_may_write_nothing(cluster, agent):
    token = bearer(cluster.kubectl("create", "token", *SYSTEM, "weave-net"))

    for path, body in ALLOWED.values():
        assert "pod on a node" in refusal(token, path, body)


def test_uninstall_job_has_no_rights_with_helm(agent):
    assert "cannot patch" in refusal(AS_UNINSTALL_JOB, *ALLOWED["our condition"])


def test_upgrade_refuses_a_selector_that_no_node_matches(cluster, agent):
    upgrade = "upgrade", "weave-net", str(ROOT / CHART), "--reuse-values", "--dry-run=server"

    with pytest.raises(ClusterError, match="takes the agent off nodes"):
        cluster.helm(*upgrade, "--set=nodeSelector.pool=genral")
