"""Reads the objects that rules need beside the record, with the rights of the user."""

from __future__ import annotations

import json
import re
from collections.abc import Collection

from weave_cli.cluster.agents import Agents
from weave_cli.console.failure import Unusable
from weave_cli.policies.record.facts import Facts, Object
from weave_cli.policies.suggest.policies import CLUSTER, PLAIN, Policy

_WEBHOOKS = "validatingwebhookconfigurations,mutatingwebhookconfigurations,apiservices"
_CONTROLLERS = "deployments", "statefulsets", "daemonsets", "cronjobs"
# The schemas of CRDs are large.
_CONVERSIONS = '--output=jsonpath={range .items[*]}{.spec.conversion.webhook}{"\\n"}{end}'
_CLUSTER_POLICIES = "clusternetworkpolicies.policy.networking.k8s.io"
_CRD = (
    "https://raw.githubusercontent.com/kubernetes-sigs/network-policy-api/v0.3.1/config/crd/"
    "experimental/policy.networking.k8s.io_clusternetworkpolicies.yaml"
)
_LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"


def read_facts(agents: Agents, namespaces: set[str], remarks: list[str]) -> Facts:
    """With the pods of these namespaces. Adds to `remarks` what the user may not read."""
    facts, kubectl = Facts(), agents.kubectl
    wanted = sorted({*namespaces, "kube-system"})
    for _, pods in agents.each(lambda each: kubectl.objects("pods", each), wanted):
        if isinstance(pods, Unusable):
            raise pods
        for pod in pods:
            facts.add_pod(pod)
    for service in kubectl.objects("services"):
        facts.add_service(service)
    facts.add_nodes(agents.node_objects.values())
    if not agents.node_objects:
        remarks.append("rules for nodes have only the nodes in the record")
    try:
        found = kubectl.run("get", "endpointslice", "kubernetes", "-n", "default", "-o", "json")
        facts.add_api_server(json.loads(found))
    except Unusable as error:
        remarks.append(f"rules for the API server may lack some of its addresses: {error}")
    try:
        for item in json.loads(kubectl.run("get", _WEBHOOKS, "-o", "json"))["items"]:
            facts.add_webhooks(item)
    except Unusable as error:
        remarks.append(f"a webhook that the kubelet also probes may lack its rule: {error}")
    return facts


def add_declarations(
    agents: Agents, facts: Facts, namespaces: Collection[str], remarks: list[str]
) -> None:
    """Adds the controllers of these namespaces, and what only policies need of the cluster."""
    kubectl = agents.kubectl
    only = min(namespaces) if len(namespaces) == 1 else ""
    kinds = *_CONTROLLERS, "namespaces"
    for kind, found in agents.each(lambda each: kubectl.objects(each, only), kinds):
        if isinstance(found, Unusable):
            remarks.append(f"{kind} are not taken into account: {found}")
        elif kind == "namespaces":
            facts.namespaces = {
                e["metadata"]["name"]: e["metadata"].get("labels", {}) for e in found
            }
        else:
            for each in found:
                facts.add_controller(each)
    try:
        for line in filter(None, kubectl.run("get", "crds", _CONVERSIONS).splitlines()):
            facts.add_webhooks(json.loads(line))
    except Unusable as error:
        remarks.append(f"a conversion webhook may lack its rule: {error}")


def read_policies(
    agents: Agents, namespaces: Collection[str], remarks: list[str]
) -> tuple[list[Policy], set[str]]:
    """Those that can select pods of these namespaces, and the kinds that the user may not list."""
    policies, unread = [], set()
    wanted = [(PLAIN, "networkpolicies.networking.k8s.io", each) for each in sorted(namespaces)]
    wanted.append((CLUSTER, _CLUSTER_POLICIES, ""))
    for (kind, *_), found in agents.each(lambda each: agents.kubectl.objects(*each[1:]), wanted):
        if isinstance(found, Unusable):
            unread.add(kind)
            remarks.append(f"the present policies are not all known: {found}")
            continue
        for raw in found:
            policies.append(policy := Policy(_as_written(raw)))
            remarks += (f"{policy}: {each}" for each in policy.problems[:1])
    return policies, unread


def version_for_names(agents: Agents) -> str:
    """The apiVersion of ClusterNetworkPolicy. Raises Unusable if it has no `domainNames`."""
    # Each user may ask this, but only few may read a CRD.
    field = "clusternetworkpolicies.spec.egress.to.domainNames"
    try:
        text = agents.kubectl.run("explain", field)
    except Unusable as error:
        raise Unusable(
            f"rules with domain names need the experimental CRD of {CLUSTER} ({error}). "
            f"An administrator installs it with:\n  kubectl apply --server-side -f {_CRD}"
        ) from error
    return "/".join(re.findall(r"(?m)^(?:GROUP|VERSION): *(\S+)", text))


def _as_written(raw: Object) -> Object:
    """Without what the API server and kubectl add."""
    metadata = {k: v for k, v in raw["metadata"].items() if k in ("name", "namespace", "labels")}
    annotations = raw["metadata"].get("annotations", {})
    if kept := {key: value for key, value in annotations.items() if key != _LAST_APPLIED}:
        metadata["annotations"] = kept
    return {key: raw[key] for key in ("apiVersion", "kind", "spec") if key in raw} | {
        "metadata": metadata
    }
