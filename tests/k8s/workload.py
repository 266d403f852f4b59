"""Pods of the tests: servers on all nodes, programs inside the pods, and traffic between them."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any, Self

from scripts.release.versions import project_version
from tests.k8s.cluster import Cluster, KubeNode, wait
from tests.k8s.traffic import PORT

SCRIPT = Path(__file__).with_name("traffic.py").read_text()
IMAGE = f"docker.io/library/weave-net:{project_version()}"
Object = dict[str, Any]


def server_pod(*, host_network: bool = False) -> Object:
    """The spec of a pod that runs a server and may send echo requests."""
    spec: Object = {
        "terminationGracePeriodSeconds": 1,
        "hostNetwork": host_network,
        "containers": [
            {"name": "main", "image": IMAGE, "command": ["python3", "-c", SCRIPT, "serve"]}
        ],
    }
    if not host_network:
        allowed = {"name": "net.ipv4.ping_group_range", "value": "0 2147483647"}
        spec["securityContext"] = {"sysctls": [allowed]}
    return spec


def deploy(cluster: Cluster, name: str, replicas: int, **options: Any) -> float:
    """Like `create`, but waits. Returns the seconds until all pods run."""
    create(cluster, name, replicas, **options)
    what = f"{replicas} pods of {name} run"
    return wait(what, lambda: len(running(cluster, name)) == replicas, 120)


def create(cluster, name, replicas, *, host_network=False, probed=False, **spec):
    """Creates servers, spread evenly over the nodes. `spec`: further fields of each pod.

    With `probed`, a pod is ready only while the kubelet gets its page.
    """
    pod = server_pod(host_network=host_network) | spec
    if probed:
        probe = {"httpGet": {"port": PORT}, "periodSeconds": 1, "timeoutSeconds": 5}
        pod["containers"][0]["readinessProbe"] = probe
    pod["topologySpreadConstraints"] = [
        {
            "maxSkew": 1,
            "topologyKey": "kubernetes.io/hostname",
            "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchLabels": {"app": name}},
        }
    ]
    deployment = {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": pod},
        },
    }
    cluster.kubectl("apply", "-f", "-", stdin=json.dumps(deployment))


def remove(cluster: Cluster, *names: str) -> None:
    """Deletes those of these deployments that exist, and waits until their pods are gone."""
    cluster.kubectl("delete", "deployment", *names, "--ignore-not-found")
    apps = f"app in ({','.join(names)})"
    wait(f"pods of {apps} are gone", lambda: not cluster.get("pods", "-l", apps)["items"], 180)


def running(cluster: Cluster, name: str) -> list[Object]:
    """The ready pods of a deployment."""
    pods = cluster.get("pods", "-l", f"app={name}")["items"]
    return [pod for pod in pods if is_ready(pod)]


def is_ready(pod: Object) -> bool:
    """Whether the pod is Ready and not being deleted."""
    conditions = (pod.get("status") or {}).get("conditions") or []
    return "deletionTimestamp" not in pod["metadata"] and any(
        item["type"] == "Ready" and item["status"] == "True" for item in conditions
    )


def address(pod: Object) -> str:
    """The pod's first address."""
    return str(pod["status"]["podIP"])


def addresses(pod: Object) -> list[str]:
    """All addresses of the pod, one per family."""
    return [str(entry["ip"]) for entry in pod["status"]["podIPs"]]


def inside(cluster: Cluster, pod: Object, *arguments: str) -> str:
    """Runs the script in a pod and waits for its end."""
    name = pod["metadata"]["name"]
    return cluster.kubectl("exec", name, "--", "python3", "-c", SCRIPT, *arguments)


def failures(
    cluster: Cluster, sources: list[Object], targets: list[Object], *how: str
) -> list[str]:
    """The pairs that cannot reach each other, by `ping`, `fetch` or both."""
    wanted = [each for pod in targets for each in addresses(pod)]
    said = [inside(cluster, pod, verb, *wanted) for pod in sources for verb in how]
    return [line for text in said for line in text.splitlines()]


def node_of(cluster: Cluster, pod: Object) -> KubeNode:
    """The node of the pod."""
    return next(node for node in cluster.nodes if node.name == pod["spec"]["nodeName"])


def netns_of(node: KubeNode, pod_address: str) -> str:
    """The path of the network namespace that has an address, in the node's own mounts."""
    found = node.exec("sh", "-c", _FIND_NETNS, "find", pod_address).split()
    if len(found) != 1:
        raise LookupError(f"{pod_address} is in {found or 'no namespace'} of {node.name}")
    return f"/run/netns/{found[0]}"


_FIND_NETNS = """
for name in $(ls /run/netns); do
  ip -n $name -o addr show 2>/dev/null | grep -q " $1/" && echo $name
done
true
"""


def beside(cluster: Cluster, pod: Object) -> list[str]:
    """The command that runs the script in the network namespace of a pod. It needs no API
    server and no kubelet."""
    node = node_of(cluster, pod)
    netns = netns_of(node, address(pod))
    return [*node.enter(), "nsenter", f"--net={netns}", "/usr/bin/python3", "-c", SCRIPT]


class Counting:
    """Sends a thousand echo requests a second between two pods during a `with` block.

    The kernel of the target answers them, so a lost packet was lost by the network.
    """

    def __init__(self, cluster: Cluster, source: Object, target: Object) -> None:
        command = [*beside(cluster, source), "count", address(target)]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Ends the measurement if no caller has read the result."""
        if self._process.poll() is None:
            self._process.kill()
            self._process.communicate()

    def result(self) -> Object:
        """Ends the measurement. Returns `sent`, `lost`, `refused` by the sender's
        kernel, and `longest_gap_s`."""
        output, _ = self._process.communicate(timeout=60)
        found: Object = json.loads(output)
        return found


def across(pods: list[Object]) -> tuple[Object, Object]:
    """Two pods on different nodes."""
    first = pods[0]
    other = next(p for p in pods if p["spec"]["nodeName"] != first["spec"]["nodeName"])
    return first, other
