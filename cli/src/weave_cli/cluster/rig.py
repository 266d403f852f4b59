"""The objects that `kubectl weave check` creates. All have one label with a random value."""

from __future__ import annotations

import json
import secrets
import signal
import time
from collections.abc import Sequence
from importlib.resources import files

from weave_cli.cluster import probe, runtime
from weave_cli.cluster.agents import Agents, addresses, obstacle
from weave_cli.console.failure import Unusable
from weave_kubernetes.answers import Object
from weave_kubernetes.objects import containers
from weave_model.trials import CHECK_LABEL

LABEL = CHECK_LABEL
SOURCE = files("weave_cli.cluster").joinpath("probe.py").read_text(encoding="utf-8")
# They end the plugin as Ctrl-C does. No system has all three.
ENDINGS = [getattr(signal, n) for n in ("SIGTERM", "SIGHUP", "SIGBREAK") if hasattr(signal, n)]
_POLICIES = "networkpolicies.networking.k8s.io"
_KINDS = ("pods", "services", _POLICIES)
# Then the pods end, even if this command was killed.
_LIFE_S = 3600
# With the name of the object.
_OWN_LABEL = f"{LABEL}-object"
# A node whose resources are all requested still admits a pod that requests none.
_NO_REQUESTS = {"cpu": "0", "memory": "0"}
_REQUESTS = {"cpu": "10m", "memory": "32Mi"}


class NotAdmitted(str):
    """Why the kubelet has refused a pod, for example on a full node. The network had no part."""

    __slots__ = ()


class Rig:
    """Pods, Services and two policies. Methods raise Unusable."""

    def __init__(self, agents: Agents, namespace: str) -> None:
        self.name = f"weave-check-{secrets.token_hex(4)}"
        self.namespace = namespace
        self._agents = agents
        self._kubectl = agents.kubectl
        self._labels = {LABEL: self.name}
        self._selector = f"{LABEL}={self.name}"
        self._here = f"--namespace={namespace}"

    def require_rights(self) -> None:
        """Nothing may be created that cannot be deleted."""

        def ask(right: str) -> None:
            self._kubectl.run("auth", "can-i", *right.split(), self._here)

        rights = [f"{verb} {kind}" for kind in _KINDS for verb in ("create", "list", "delete")]
        answers = self._agents.each(ask, [*rights, "create pods --subresource=exec"])
        if missing := [right.replace(" --subresource=", "/") for right, no in answers if no]:
            raise Unusable(f"you need these rights in {self.namespace}: {', '.join(missing)}")

    def create(self, nodes: Sequence[str], group: str) -> list[str]:
        """Creates a pod for each of `nodes`. Returns the addresses of the Service."""
        own = [{"podSelector": {"matchLabels": self._labels}}]
        service = {
            "selector": self._labels,
            "ports": [{"port": probe.OPEN}],
            "ipFamilyPolicy": "PreferDualStack",
        }
        requests = self._requests(nodes[0])
        items = [
            self._policy("", [{"from": own, "ports": [{"port": probe.OPEN}]}]),
            # Everything, because `why` tests the MTU with pings.
            self._policy("-open", [{}]),
            self._object("Service", "", service),
            *(self._pod(f"-{number}", node, group, requests) for number, node in enumerate(nodes)),
        ]
        self._create({"apiVersion": "v1", "kind": "List", "items": items})
        (made,) = self._kubectl.objects("services", self.namespace, self.name)
        return list(made["spec"]["clusterIPs"])

    def publish(self, pod: Object) -> tuple[int, list[str]]:
        """Creates a Service for one pod. Returns its NodePort and its addresses."""
        spec = {
            "type": "NodePort",
            "selector": {_OWN_LABEL: pod["metadata"]["name"]},
            "ports": [{"port": probe.OPEN}],
            "ipFamilyPolicy": "PreferDualStack",
        }
        self._create(self._object("Service", "-node-port", spec))
        (made,) = self._kubectl.objects("services", self.namespace, f"{self.name}-node-port")
        return made["spec"]["ports"][0]["nodePort"], list(made["spec"]["clusterIPs"])

    def started(self) -> tuple[list[Object], list[str]]:
        """Waits for the pods. Returns those that run, and the faults of the others."""
        end = time.monotonic() + self._agents.timeout_s
        while True:
            pods = self._kubectl.objects("pods", self.namespace, labels=self._selector)
            if time.monotonic() > end or all(p["status"]["phase"] != "Pending" for p in pods):
                break
            time.sleep(1)
        running = [pod for pod in pods if pod["status"]["phase"] == "Running" and addresses(pod)]
        return running, [self._fault(pod) for pod in pods if pod not in running]

    def deny(self) -> None:
        """From now on no policy of the check allows the port `DENIED`."""
        self._kubectl.run("delete", _POLICIES, f"{self.name}-open", self._here, "--wait=false")

    def remove(self) -> None:
        """Deletes all objects, also after an interrupt."""
        self._kubectl.close()
        kubectl = self._kubectl.another()
        words = "delete", ",".join(_KINDS), self._here, f"--selector={self._selector}"
        failures = []
        former = {each: signal.signal(each, signal.SIG_IGN) for each in (signal.SIGINT, *ENDINGS)}
        # Twice, because the API server may still work on an interrupted `create`.
        for _ in range(2):
            try:
                kubectl.run(*words, "--wait=false", timeout_s=self._agents.timeout_s)
            except Unusable as error:
                failures.append(error)
        for each, handler in former.items():
            signal.signal(each, handler)
        if len(failures) == 2:
            raise Unusable(f"{failures[-1]}. Clean up with: kubectl {' '.join(words)}")

    def _create(self, item: Object, *options: str) -> None:
        # For its validation, kubectl would first load the schemas from the API server.
        words = "create", "--validate=false", "--filename=-", self._here, *options
        self._kubectl.run(*words, stdin=json.dumps(item))

    def _requests(self, node: str) -> Object:
        """A LimitRange or an admission policy may demand some."""
        try:
            self._create(self._pod("-0", node, "", _NO_REQUESTS), "--dry-run=server")
        except Unusable:
            return _REQUESTS
        return _NO_REQUESTS

    def _fault(self, pod: Object) -> str:
        node, status = pod["spec"]["nodeName"], pod["status"]
        # A pod whose container has failed has no reason of its own.
        if status["phase"] == "Failed" and (reason := status.get("reason")):
            return NotAdmitted(f"{node}, whose kubelet refuses the pod ({reason}): {obstacle(pod)}")
        warning = self._warning(pod)
        advice = runtime.missing_plugin(warning, self._agents.pods[node])
        return f"{node}: {advice}" if advice else f"{node}: {obstacle(pod)} {warning}"

    def _warning(self, pod: Object) -> str:
        """Only an Event has the error of the CNI plugin."""
        chosen = f"--field-selector=type=Warning,involvedObject.name={pod['metadata']['name']}"
        try:
            events = json.loads(self._kubectl.run("get", "events", self._here, chosen, "-ojson"))
        except Unusable as error:
            return str(error)
        return "; ".join(each["message"] for each in events["items"][-2:])

    def _object(self, kind: str, suffix: str, spec: Object, version: str = "v1") -> Object:
        # The proxy of a service mesh would answer in place of the network.
        name = self.name + suffix
        metadata = {
            "name": name,
            "labels": self._labels | {_OWN_LABEL: name, "sidecar.istio.io/inject": "false"},
            "annotations": {"linkerd.io/inject": "disabled"},
        }
        return {"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}

    def _policy(self, suffix: str, ingress: list[Object]) -> Object:
        # The namespace may deny egress by default.
        spec = {"podSelector": {"matchLabels": self._labels}, "ingress": ingress, "egress": [{}]}
        return self._object("NetworkPolicy", suffix, spec, "networking.k8s.io/v1")

    def _pod(self, suffix: str, node: str, group: str, requests: Object) -> Object:
        agent = self._agents.pods[node]
        container = {
            "name": "check",
            # The node has this image already.
            "image": next(each["image"] for each in containers(agent) if each["name"] == "gossip"),
            "imagePullPolicy": "IfNotPresent",
            "command": ["python3", "-c", SOURCE, "serve", self.name + suffix, group],
            "resources": {
                "requests": requests,
                "limits": {"cpu": "1", "memory": "128Mi"},
            },
            "securityContext": {
                "allowPrivilegeEscalation": False,
                "readOnlyRootFilesystem": True,
                "capabilities": {"drop": ["ALL"]},
            },
        }
        spec = {
            "nodeName": node,
            "tolerations": [{"operator": "Exists"}],
            "restartPolicy": "Never",
            "activeDeadlineSeconds": _LIFE_S,
            "terminationGracePeriodSeconds": 1,
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
            "imagePullSecrets": agent["spec"].get("imagePullSecrets", []),
            "securityContext": {
                "runAsUser": 65534,
                "runAsNonRoot": True,
                "seccompProfile": {"type": "RuntimeDefault"},
            },
            "containers": [container],
        }
        return self._object("Pod", suffix, spec)
