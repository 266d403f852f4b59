"""Reads the objects that rules need beside the record, with the rights of the user."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection, Iterable
from functools import partial
from typing import NamedTuple

from weave_cli.cluster.agents import Agents
from weave_cli.console.failure import Unusable
from weave_cli.policies.record.facts import Facts, Object
lazy from weave_cli.policies.suggest.policies import CLUSTER, PLAIN, Policy

_WEBHOOKS = "validatingwebhookconfigurations,mutatingwebhookconfigurations,apiservices"
_CONTROLLERS = "deployments", "statefulsets", "daemonsets", "cronjobs"
# The schemas of CRDs are large.
_CONVERSIONS = '--output=jsonpath={range .items[*]}{.spec.conversion.webhook}{"\\n"}{end}'
_CLUSTER_POLICIES = "clusternetworkpolicies.policy.networking.k8s.io"
_CRD = (
    "https://raw.githubusercontent.com/kubernetes-sigs/network-policy-api/v0.3.1/config/crd/"
    "experimental/policy.networking.k8s.io_clusternetworkpolicies.yaml"
)
# A list of all namespaces may be much larger than needed, so it replaces only many calls.
_MOST_ROUNDS = 3
_LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
_Fetch = Callable[[], Iterable[Object]]


class _Read(NamedTuple):
    """Without the objects, `lack` begins a remark. Empty: the command cannot do without them."""

    fetch: _Fetch
    take: Callable[[Object], object]
    lack: str = ""


def read_facts(
    agents: Agents, namespaces: set[str], remarks: list[str], declared: Collection[str] = ()
) -> Facts:
    """With the pods of these namespaces. Adds to `remarks` what the user may not read.

    With `declared`, it also has the controllers of those namespaces, and what only policies need.
    """
    facts, kubectl = Facts(), agents.kubectl

    def lines(*words: str) -> list[Object]:
        return [json.loads(each) for each in kubectl.run(*words).splitlines() if each]

    def add_namespace(found: Object) -> None:
        facts.namespaces[found["metadata"]["name"]] = found["metadata"].get("labels", {})

    endpoints = "get", "endpointslice", "kubernetes", "-n", "default", "-o", "json"
    reads = [
        *(_Read(e, facts.add_pod) for e in _lists(agents, "pods", {*namespaces, "kube-system"})),
        _Read(partial(kubectl.objects, "services"), facts.add_service),
        _Read(
            lambda: [json.loads(kubectl.run(*endpoints))],
            facts.add_api_server,
            "rules for the API server may lack some of its addresses",
        ),
        _Read(
            lambda: json.loads(kubectl.run("get", _WEBHOOKS, "-o", "json"))["items"],
            facts.add_webhooks,
            "a webhook that the kubelet also probes may lack its rule",
        ),
    ]
    if declared:
        only = min(declared) if len(declared) == 1 else ""
        takers = dict.fromkeys(_CONTROLLERS, facts.add_controller) | {"namespaces": add_namespace}
        reads += [
            _Read(partial(kubectl.objects, kind, only), take, f"{kind} are not taken into account")
            for kind, take in takers.items()
        ]
        hooks = partial(lines, "get", "crds", _CONVERSIONS)
        reads.append(_Read(hooks, facts.add_webhooks, "a conversion webhook may lack its rule"))
    facts.add_nodes(agents.node_objects.values())
    if not agents.node_objects:
        remarks.append("rules for nodes have only the nodes in the record")
    for read, found in agents.each(lambda each: each.fetch(), reads):
        if not isinstance(found, Unusable):
            for each in found:
                read.take(each)
        elif read.lack:
            remarks.append(f"{read.lack}: {found}")
        else:
            raise found
    return facts


def read_policies(
    agents: Agents, namespaces: Collection[str], remarks: list[str]
) -> tuple[list[Policy], set[str]]:
    """Those that can select pods of these namespaces, and the kinds that the user may not list."""
    policies, unread = [], set()
    wanted = [(PLAIN, e) for e in _lists(agents, "networkpolicies.networking.k8s.io", namespaces)]
    wanted.append((CLUSTER, partial(agents.kubectl.objects, _CLUSTER_POLICIES)))
    for (kind, _), found in agents.each(lambda each: each[1](), wanted):
        if isinstance(found, Unusable):
            unread.add(kind)
            remarks.append(f"the present policies are not all known: {found}")
            continue
        for raw in found:
            policies.append(policy := Policy(_as_written(raw)))
            remarks += (f"{policy}: {each}" for each in policy.problems[:1])
    return policies, unread


def _lists(agents: Agents, kind: str, namespaces: Collection[str]) -> list[_Fetch]:
    """Calls that together list a kind in these namespaces. For many, one kubectl lists all."""
    calls: list[_Fetch] = [
        partial(agents.kubectl.objects, kind, each) for each in sorted(namespaces)
    ]

    def at_once() -> list[Object]:
        try:
            listed: list[Object] = [*agents.kubectl.objects(kind)]
        except Unusable:
            # Few users may list all namespaces.
            listed = []
            for _, found in agents.each(lambda each: each(), calls):
                if isinstance(found, Unusable):
                    raise found from None
                listed += found
        return [each for each in listed if each["metadata"]["namespace"] in wanted]

    wanted = set(namespaces)
    return [at_once] if len(calls) > _MOST_ROUNDS * agents.parallel else calls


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
