"""Reads the cluster for `weave migration`, and prints the answers."""

from __future__ import annotations

import argparse
import functools
import textwrap

import yaml

from weave_cli.console.failure import Unusable
from weave_cli.console.text import printable
from weave_cli.migration import k3s, old
from weave_cli.migration.objects import Cluster
from weave_cli.migration.status import status
from weave_cli.migration.traps import Level, find_traps, why_k3s_cannot_move
from weave_cli.migration.values import chart_values, new_ranges
from weave_cli.sources.kubectl import Kubectl
from weave_kubernetes.answers import Object
from weave_kubernetes.survey import Survey, prefixes
from weave_model.prefix import Prefix
from weave_model.usable import parse_range

_PROGRAMS = {"kube-controller-manager", "kube-proxy"}


def run(arguments: argparse.Namespace, kubectl: Kubectl | None = None) -> tuple[str, int]:
    """The text and the exit status. Raises Unusable."""
    kubectl = kubectl or Kubectl(arguments.kubeconfig, arguments.context)
    if arguments.question == "status":
        return status(_read_cluster(kubectl)), 0
    previous, wanted = _ranges("--from", arguments.old), _ranges("--range", arguments.range)
    text, exit_status = _check(kubectl, previous, wanted)
    if arguments.output and not exit_status:
        try:
            arguments.output.write_text(f"{text}\n", encoding="utf-8")
        except OSError as error:
            raise Unusable(f"{arguments.output}: {error.strerror}") from error
    return text, exit_status


def _check(
    kubectl: Kubectl, previous: tuple[Prefix, ...], wanted: tuple[Prefix, ...]
) -> tuple[str, int]:
    cluster = _read_cluster(kubectl)
    network = _read_network(kubectl, cluster, previous)
    if network.kind == old.K3S and (stop := why_k3s_cannot_move(cluster)):
        return _comment(f"{Level.STOP.name}: {stop}"), 1
    proxy = kubectl.objects("configmaps", "kube-system", "kube-proxy")
    survey = _read_survey(kubectl, cluster, proxy)
    policies = [
        *kubectl.objects("networkpolicies.networking.k8s.io"),
        *kubectl.objects("clusternetworkpolicies.policy.networking.k8s.io"),
    ]
    ranges = new_ranges(network.ranges, wanted or prefixes(cluster.own("IPALLOC_RANGE")), survey)
    traps = find_traps(network, ranges, cluster, survey, policies, proxy)
    source = f"DaemonSet {network.name}" if network.name else "its flannel; see docs/k3s.md"
    parts = [
        _comment(f"Chart values for the move from {network.kind} ({source})."),
        yaml.safe_dump(chart_values(network, ranges), sort_keys=False),
        "\n#\n".join(_comment(f"{level.name}: {text}") for level, text in traps),
    ]
    return "\n".join(parts), int(any(level is Level.STOP for level, _ in traps))


def _read_network(
    kubectl: Kubectl, cluster: Cluster, previous: tuple[Prefix, ...]
) -> old.OldNetwork:
    if not cluster.old_daemonsets and k3s.runs_flannel(cluster.nodes):
        return old.of_k3s(cluster.nodes, previous)
    if cluster.moves_from_k3s:
        raise Unusable("the flannel of k3s is already off: see `kubectl weave migration status`")
    daemonset = old.find(cluster)
    lookup = functools.cache(
        functools.partial(_lookup, kubectl, daemonset["metadata"]["namespace"])
    )
    return old.read(daemonset, lookup, cluster.nodes, previous)


def _read_cluster(kubectl: Kubectl) -> Cluster:
    return Cluster(*map(kubectl.objects, ("nodes", "pods", "daemonsets")))


def _lookup(kubectl: Kubectl, namespace: str, kind: str, name: str) -> list[Object] | None:
    try:
        return kubectl.objects(kind, namespace, name)
    except Unusable:
        # Many who may read all else may not read Secrets.
        if kind != "secrets":
            raise
        return None


def _read_survey(kubectl: Kubectl, cluster: Cluster, proxy: list[Object]) -> Survey:
    survey = Survey()
    for item in kubectl.objects("servicecidrs"):
        survey.service_cidrs += prefixes(item["spec"].get("cidrs"))
    for item in kubectl.objects("services"):
        survey.service_addresses.update(prefixes(item["spec"].get("clusterIPs")))
    for item in proxy:
        survey.add_proxy(item)
    for pod in cluster.pods:
        labels = pod["metadata"].get("labels", {})
        is_program = {labels.get("component"), labels.get("k8s-app")} & _PROGRAMS
        if is_program and pod["metadata"]["namespace"] == "kube-system":
            survey.add_program(pod)
    for item in kubectl.objects("configmaps", "kube-system", "kubeadm-config"):
        survey.add_kubeadm(item)
    for node in cluster.nodes:
        survey.add_node(node)
    return survey


def _ranges(option: str, text: str) -> tuple[Prefix, ...]:
    try:
        return tuple(sorted(parse_range(each.strip()) for each in text.split(",") if each))
    except ValueError as error:
        raise Unusable(f"{option}: {error}") from error


def _comment(text: str) -> str:
    return textwrap.fill(
        printable(text),
        100,
        initial_indent="# ",
        subsequent_indent="#   ",
        break_long_words=False,
        break_on_hyphens=False,
    )
