"""Reads the objects that rules need beside the record, with the rights of the user."""

from __future__ import annotations

import json

from weave_cli.cluster.agents import Agents
from weave_cli.failure import Unusable
from weave_cli.record.facts import Facts

_WEBHOOKS = "validatingwebhookconfigurations,mutatingwebhookconfigurations,apiservices"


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
