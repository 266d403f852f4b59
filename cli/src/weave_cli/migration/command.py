"""Reads the cluster for `weave migration`, and prints the answers."""

from __future__ import annotations

import argparse
import functools
import textwrap
from dataclasses import replace

import yaml

from weave_cli.console.failure import Unusable
from weave_cli.console.text import printable
from weave_cli.migration import old
from weave_cli.migration.objects import Cluster
from weave_cli.migration.status import status
from weave_cli.migration.traps import find_traps, has_ipvs, why_k3s_cannot_move
from weave_cli.migration.values import chart_values, new_ranges
from weave_cli.sources.kubectl import Kubectl
from weave_kubernetes.answers import Object
from weave_kubernetes.objects import full_name
from weave_kubernetes.old_networks import k3s
from weave_kubernetes.old_networks.form import Finding, Level, Sight, Unreadable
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
    network, daemonset = old.find(cluster)
    if network is k3s.NETWORK and (stop := why_k3s_cannot_move(cluster)):
        return _finding(Finding(Level.STOP, stop)), 1
    proxy = kubectl.objects("configmaps", "kube-system", "kube-proxy")
    namespace = daemonset.get("metadata", {}).get("namespace", "")
    sight = Sight(
        agent=daemonset,
        nodes=cluster.nodes,
        pods=cluster.pods,
        objects={each: kubectl.objects(each) for each in network.resources},
        lookup=functools.cache(functools.partial(_lookup, kubectl, namespace)),
        policies=kubectl.objects("networkpolicies.networking.k8s.io"),
        has_ipvs=has_ipvs(proxy, cluster),
    )
    try:
        settings = network.read(sight)
    except Unreadable as error:
        raise Unusable(str(error)) from error
    settings = replace(settings, ranges=previous or settings.ranges)
    if not settings.ranges:
        if stops := [each for each in network.check(sight) if each.level is Level.STOP]:
            return "\n#\n".join(map(_finding, stops)), 1
        raise Unusable(f"cannot read the pod CIDR of {full_name(daemonset)}: give it with --from")
    survey = _read_survey(kubectl, cluster, proxy)
    ranges = new_ranges(settings.ranges, wanted or prefixes(cluster.own("IPALLOC_RANGE")), survey)
    tiered = kubectl.objects("clusternetworkpolicies.policy.networking.k8s.io")
    sight = replace(sight, new_ranges=ranges)
    traps = find_traps(network, settings, sight, cluster, survey, tiered)
    source = f"DaemonSet {full_name(daemonset)}" if daemonset else "its flannel; see docs/k3s.md"
    parts = [
        _comment(f"Chart values for the move from {network.name} ({source})."),
        yaml.safe_dump(chart_values(settings, ranges), sort_keys=False),
        "\n#\n".join(map(_finding, traps)),
    ]
    return "\n".join(parts), int(any(each.level is Level.STOP for each in traps))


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


def _finding(finding: Finding) -> str:
    """A command stays on one line, so that the operator can copy it."""
    commands = (f"#     {printable(each)}" for each in finding.commands)
    return "\n".join([_comment(f"{finding.level.name}: {finding.text}"), *commands])


def _comment(text: str) -> str:
    return textwrap.fill(
        printable(text),
        100,
        initial_indent="# ",
        subsequent_indent="#   ",
        break_long_words=False,
        break_on_hyphens=False,
    )
