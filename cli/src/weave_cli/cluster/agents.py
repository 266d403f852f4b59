"""Finds the agents of a cluster, and asks their nodes."""

from __future__ import annotations

import argparse
import math
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from weave_cli.cluster.viewer import NoAccess, Viewer
from weave_cli.console.failure import Failure, Unusable
from weave_cli.console.terminal import warn
from weave_cli.console.text import printable
from weave_cli.migration.objects import Cluster
from weave_cli.sources.kubectl import Kubectl
from weave_client import Node, ServiceError
from weave_kubernetes.answers import Object

K = TypeVar("K")
V = TypeVar("V")

# Both reach all sockets. The second serves while the first does not run.
_CONTAINERS = ("weave", "cni-shim")
_ATTEMPTS = 3
# In the API server's refusal.
_EXEC = 'resource "pods/exec"'


class Agents:
    """The DaemonSet of weave-net. `nodes` are those to ask. Methods raise Unusable."""

    def __init__(self, kubectl: Kubectl, options: argparse.Namespace) -> None:
        self.kubectl = kubectl
        self.parallel: int = options.parallel
        self.timeout_s: int = options.timeout
        self.daemonset = _daemonset(kubectl, options.weave_namespace)
        self.name: str = self.daemonset["metadata"]["name"]
        self.namespace: str = self.daemonset["metadata"]["namespace"]
        with ThreadPoolExecutor(1) as pool:
            listing = pool.submit(kubectl.objects, "nodes")
            pods = kubectl.objects("pods", self.namespace, labels=selector(self.daemonset))
        try:
            nodes = {each["metadata"]["name"]: each for each in listing.result()}
        except Unusable as error:
            warn(f"nodes without an agent are not listed: {error}")
            nodes = {}
        self.node_objects: dict[str, Object] = nodes
        # The pod of a deleted Node stays for a minute.
        self.pods: dict[str, Object] = {
            node: pod
            for pod in sorted(pods, key=is_ready)
            if (node := pod["spec"].get("nodeName")) and (node in nodes or not nodes)
        }
        self._viewer = Viewer(kubectl, self._viewers, self.timeout_s)
        # The API server's refusal of exec, once it is known.
        self._refusal = ""
        self._dead = {name for name, node in nodes.items() if _readiness(node) == "Unknown"}
        self.alive = self.pods.keys() - self._dead
        self.known = {*nodes, *self.pods}
        if unknown := set(options.node) - self.known:
            raise Unusable(f"--node: there is no node {', '.join(sorted(unknown))}")
        # Otherwise the other nodes are not meant to have an agent.
        lacks_pods = self.daemonset["status"]["desiredNumberScheduled"] > len(self.pods)
        self.nodes: list[str] = sorted({*options.node} or (self.known if lacks_pods else self.pods))
        if not self.nodes:
            raise Unusable(f"the DaemonSet {self.namespace}/{self.name} runs on no node")

    def pod(self, node: str) -> Object:
        """The agent of a node that is alive."""
        if node in self._dead:
            raise Unusable("the node is down: its kubelet does not report")
        if node not in self.pods:
            raise Unusable("the node has no agent")
        return self.pods[node]

    def ask(self, node: str, question: Callable[[Node], V], limit_s: float | None = math.inf) -> V:
        """Lets `question` call the services of a node. Without exec, the viewer carries that.

        It has the time of `--timeout`, or `limit_s` if that is less. None: it has no limit.
        """
        try:
            return self._ask(self.pod(node), question, limit_s and min(limit_s, self.timeout_s))
        except NoAccess:
            raise
        except (Failure, ServiceError) as error:
            raise Unusable(printable(str(error))) from error

    def _ask(self, pod: Object, question: Callable[[Node], V], limit_s: float | None) -> V:
        if not self._refusal:
            try:
                return self.kubectl.ask(place_of_agent(pod), question, limit_s)
            except Unusable as error:
                if _EXEC not in str(error):
                    raise
                self._refusal = str(error)
        try:
            return self._viewer.ask(pod["status"].get("hostIP", ""), question, limit_s)
        except NoAccess as error:
            # Without the name of the pod, the text is the same for all nodes.
            refusal = self._refusal.partition(" is forbidden: ")[2] or self._refusal
            raise NoAccess(f"{refusal}; and {error}") from error

    def _viewers(self) -> list[list[str]]:
        pods = self.kubectl.objects("pods", self.namespace, labels=f"app={self.name}-viewer")
        alive = (pod for pod in pods if pod["spec"].get("nodeName") not in self._dead)
        return [place(pod) for pod in alive if is_ready(pod)]

    def candidates(self, *preferred: str) -> list[str]:
        """A few nodes to try one after the other: these, and then ready ones."""
        others = sorted(self.nodes, key=lambda node: not is_ready(self.pods.get(node, {})))
        nodes = dict.fromkeys(node for node in (*preferred, *others) if node in self.nodes)
        return list(nodes)[:_ATTEMPTS]

    def each(self, work: Callable[[K], V], keys: Iterable[K]) -> Iterator[tuple[K, V | Unusable]]:
        """The result or the error for each key, in their order. Only some run at a time."""

        def attempt(key: K) -> tuple[K, V | Unusable]:
            try:
                return key, work(key)
            except Unusable as error:
                return key, error
            except OSError:
                # The output is closed or full. The other calls may be endless.
                self.kubectl.close()
                raise

        pool = ThreadPoolExecutor(self.parallel)
        try:
            yield from pool.map(attempt, keys)
        finally:
            pool.shutdown(wait=False, cancel_futures=True)


def _daemonset(kubectl: Kubectl, namespace: str) -> Object:
    # Few users may list all namespaces.
    for each in [namespace] if namespace else ["kube-system", ""]:
        if found := Cluster([], [], kubectl.objects("daemonsets", each)).agents:
            return found
    raise Unusable(f"found no DaemonSet of weave-net in {namespace or 'this cluster'}")


def selector(owner: Object) -> str:
    """The labels of the pods of a Service or a workload, as kubectl takes them."""
    chosen = owner["spec"].get("selector") or {}
    if owner["kind"] == "Service":
        chosen = {"matchLabels": chosen}
    forms = {"In": "{} in ({})", "NotIn": "{} notin ({})", "Exists": "{}", "DoesNotExist": "!{}"}
    terms = [f"{key}={value}" for key, value in chosen.get("matchLabels", {}).items()]
    terms += (
        forms[each["operator"]].format(each["key"], ",".join(each.get("values", ())))
        for each in chosen.get("matchExpressions", ())
    )
    return ",".join(terms)


def place(pod: Object) -> list[str]:
    """The words for a pod in a call of kubectl."""
    return [pod["metadata"]["name"], f"--namespace={pod['metadata']['namespace']}"]


def place_of_agent(pod: Object) -> list[str]:
    """The same, with a container that has the command `weave`. Raises Unusable."""
    states = pod["status"].get("containerStatuses", ())
    running = {each["name"] for each in states if "running" in each["state"]}
    container = next((each for each in _CONTAINERS if each in running), None)
    if not container:
        raise Unusable(f"its agent does not run: {obstacle(pod)}")
    return [*place(pod), f"--container={container}"]


def is_ready(pod: Object) -> bool:
    """Whether it is Ready, and not being deleted."""
    return _readiness(pod) == "True" and "deletionTimestamp" not in pod["metadata"]


def runs(pod: Object) -> bool:
    """Whether all its containers run, ready or not."""
    states = pod["status"].get("containerStatuses", ())
    return bool(states) and all("running" in each["state"] for each in states)


def _readiness(item: Object) -> str:
    conditions = item.get("status", {}).get("conditions", ())
    return next((each["status"] for each in conditions if each["type"] == "Ready"), "")


def addresses(pod: Object) -> list[str]:
    """Those of a pod that has not ended and is not being deleted."""
    if pod["status"]["phase"] in ("Succeeded", "Failed") or "deletionTimestamp" in pod["metadata"]:
        return []
    return [each["ip"] for each in pod["status"].get("podIPs", ())]


def host_addresses(pod: Object) -> list[str]:
    """Those of its node, at most one of each family."""
    status = pod["status"]
    listed = [each["ip"] for each in status.get("hostIPs", ())] or [status.get("hostIP")]
    return list(filter(None, listed))


def obstacle(pod: Object) -> str:
    """Why a pod is not ready."""
    status = pod["status"]
    reasons = [
        f"{each['name']}: {state.get('reason', 'not ready')}{_last_words(each)}"
        for each in (*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ()))
        for state in each["state"].values()
        if not each["ready"]
    ]
    return str(status.get("message") or ", ".join(reasons) or status["phase"])


def _last_words(container: Object) -> str:
    """Those of a container that does not run."""
    state = (
        container.get("lastState", {}) if "waiting" in container["state"] else container["state"]
    )
    message = state.get("terminated", {}).get("message", "").strip()
    return f": {printable(message)}" if message else ""
