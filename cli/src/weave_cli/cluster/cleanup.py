"""`kubectl weave cleanup`: removes what weave-net has left on nodes. It needs no agent."""

from __future__ import annotations

import argparse
import contextlib
import json
import time
from collections.abc import Iterator
from pathlib import PurePosixPath
from typing import Any

from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import say, warn
from weave_cli.console.text import printable
from weave_cli.migration.objects import Cluster
from weave_cli.sources.kubectl import Kubectl
from weave_kubernetes import cleanup
from weave_kubernetes.answers import Object
from weave_kubernetes.objects import full_name
from weave_model.footprint import DEFAULT_PORT, VARIABLE, Footprint

PAUSE_S = 2.0
_ATTEMPTS = 5
_APPARMOR = "container.apparmor.security.beta.kubernetes.io/clean"
_WEAVE_NET_PEERS = "kube-peers.weave.works/peers"


def add_cleanup(verbs: Any, common: argparse.ArgumentParser) -> None:
    """Adds the command. The defaults are those of the chart."""
    text = "after an uninstall, remove what weave-net has left on the nodes"
    parser = verbs.add_parser("cleanup", help=text, description=text, parents=[common])
    add = parser.add_argument
    add("--image", required=True, help="of weave-net 0.4.0 or later")
    add("--pull-secret", action="append", default=[], metavar="NAME", help="for that image")
    add("--name", default="weave-net", help="the chart value name")
    add("--port", type=_port, default=DEFAULT_PORT, help="the chart value port")
    add("--conf-dir", type=_folder, default="/etc/cni/net.d", help="the chart value cni.confDir")
    add("--bin-dir", type=_folder, default="/opt/cni/bin", help="the chart value cni.binDir")
    add("--k3s", action="store_true", help="the chart value migration.k3s")


def run(kubectl: Kubectl, options: argparse.Namespace) -> int:
    """Returns 1 if a node is not clean. Raises Unusable."""
    if agents := Cluster([], [], kubectl.objects("daemonsets")).agents:
        raise Unusable(
            f"the DaemonSet {full_name(agents)} still runs weave-net: uninstall it first"
        )
    namespace = options.weave_namespace or "kube-system"
    with _cleaning(kubectl, namespace, daemon_set(namespace, options)) as name:
        left = _wait(kubectl, namespace, name, options.timeout)
    for item in kubectl.objects("configmaps", namespace, options.name):
        if _WEAVE_NET_PEERS not in item["metadata"].get("annotations", {}):
            kubectl.run("delete", "configmap", options.name, f"--namespace={namespace}")
    for node in kubectl.objects("nodes"):
        _unmark(kubectl, node)
    if not left:
        say("All nodes are clean.")
        return 0
    warn(f"These nodes may keep the {cleanup.LEFT} of weave-net:")
    for node_name, reason in sorted(left.items()):
        warn(printable(f"  {node_name}: {reason}"))
    warn("When they work again, repeat this command.")
    return 1


def daemon_set(namespace: str, options: argparse.Namespace) -> Object:
    """The same as in the chart's templates/_cleanup.tpl."""
    name = f"{options.name}-cleanup"
    folders = {
        "run": ("/run/weave", "/run/weave"),
        "state": ("/var/lib/weave", "/var/lib/weave"),
        "cni-conf": (options.conf_dir, "/etc/cni/net.d"),
        "cni-bin": (options.bin_dir, "/opt/cni/bin"),
        "proc-sys-net": ("/proc/sys/net", "/host/proc/sys/net"),
    }
    if options.k3s:
        for key, path in ("k3s-cni-bin", "data/cni"), ("k3s-cni-conf", "agent/etc/cni/net.d"):
            folders[key] = (f"/var/lib/rancher/k3s/{path}",) * 2
    limited = {"allowPrivilegeEscalation": False, "readOnlyRootFilesystem": True}
    rights = {"drop": ["ALL"], "add": ["NET_ADMIN", "SYS_ADMIN", "DAC_OVERRIDE"]}
    setting = {"name": f"{options.name}-settings", "key": "staging", "optional": True}
    clean = {
        "name": "clean",
        "image": options.image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["/usr/libexec/weave/cleanup"],
        "env": [
            {"name": VARIABLE, "value": str(options.port)},
            {"name": "INSTALLED", "valueFrom": {"configMapKeyRef": setting}},
        ],
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": limited | {"runAsUser": 0, "capabilities": rights},
        "volumeMounts": [{"name": key, "mountPath": to} for key, (_, to) in folders.items()],
    }
    done = {
        "name": "done",
        "image": options.image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["sleep", "infinity"],
        "ports": [{"containerPort": options.port, "hostPort": options.port, "protocol": "TCP"}],
        "securityContext": limited | {"runAsNonRoot": True, "capabilities": {"drop": ["ALL"]}},
    }
    pod = {
        "hostNetwork": True,
        "automountServiceAccountToken": False,
        "terminationGracePeriodSeconds": 1,
        "priorityClassName": "system-cluster-critical",
        "imagePullSecrets": [{"name": each} for each in options.pull_secret],
        "nodeSelector": {"kubernetes.io/os": "linux"},
        "tolerations": [{"operator": "Exists"}],
        "securityContext": {
            "appArmorProfile": {"type": "Unconfined"},
            "seLinuxOptions": {"type": "spc_t"},
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "initContainers": [clean],
        "containers": [done],
        "volumes": [
            {"name": key, "hostPath": {"path": path, "type": "DirectoryOrCreate"}}
            for key, (path, _) in folders.items()
        ],
    }
    template = {"metadata": {"labels": {"app": name}}, "spec": pod}
    return {
        "apiVersion": "apps/v1",
        "kind": "DaemonSet",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"selector": {"matchLabels": {"app": name}}, "template": template},
    }


@contextlib.contextmanager
def _cleaning(kubectl: Kubectl, namespace: str, cleaners: Object) -> Iterator[str]:
    """Its pods have the host port of the agents, so it does not stay."""
    name = cleaners["metadata"]["name"]
    delete = "delete", "daemonset", name, f"--namespace={namespace}", "--ignore-not-found"
    kubectl.run(*delete)
    try:
        # Kubernetes 1.29 drops the field appArmorProfile, which it does not know, and takes this.
        cleaners["spec"]["template"]["metadata"]["annotations"] = {_APPARMOR: "unconfined"}
        kubectl.run("create", "--validate=false", "--filename=-", stdin=json.dumps(cleaners))
        yield name
    finally:
        kubectl.run(*delete)


def _wait(kubectl: Kubectl, namespace: str, name: str, patience_s: float) -> dict[str, str]:
    left, end = {"all nodes": "Kubernetes has not created the pods"}, time.monotonic() + patience_s
    while left and time.monotonic() < end:
        time.sleep(PAUSE_S)
        pods = kubectl.objects("pods", namespace, labels=f"app={name}")
        for cleaners in kubectl.objects("daemonsets", namespace, name):
            found = cleanup.unclean(cleaners, pods)
            left = left if found is None else found
    return left


def _unmark(kubectl: Kubectl, node: Object) -> None:
    name = node["metadata"]["name"]
    for attempt in range(1, _ATTEMPTS + 1):
        try:
            for body, kind, part in cleanup.patches(node):
                words = [f"--subresource={part}"] if part else []
                kubectl.run("patch", "node", name, f"--type={kind}", "-p", json.dumps(body), *words)
        except Unusable as error:
            if "(Conflict)" not in str(error) or attempt == _ATTEMPTS:
                raise
            node = json.loads(kubectl.run("get", "node", name, "--output=json"))
        else:
            return


def _port(word: str) -> int:
    try:
        return Footprint.parse(word).port
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def _folder(word: str) -> str:
    if not PurePosixPath(word).is_absolute():
        raise argparse.ArgumentTypeError(f"{word!r} is not an absolute path")
    return word
