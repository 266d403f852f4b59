"""Turns the names of Kubernetes objects into the ends that an agent knows."""

from __future__ import annotations

import contextlib
import ipaddress
from typing import NamedTuple

from weave_cli.cluster.agents import Agents, addresses, is_ready, selector
from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import warn
from weave_kubernetes.answers import Object
from weave_kubernetes.objects import full_name
from weave_model.domain import as_domain

_SHORT = {
    "pod": "po",
    "service": "svc",
    "deployment": "deploy",
    "statefulset": "sts",
    "daemonset": "ds",
}
_KINDS = {word: f"{kind}s" for kind, short in _SHORT.items() for word in (kind, f"{kind}s", short)}


class End(NamedTuple):
    """The words for `weave`, and the node that knows most about them."""

    word: str
    node: str = ""
    port: str = ""


class _Missing(Unusable):
    """No object has the name."""


def resolve(
    agents: Agents,
    word: str,
    namespace: str,
    port: str = "",
    *,
    services: bool = False,
    domains: bool = False,
) -> End:
    """`[NAMESPACE/][KIND/]NAME`, a node, an address or `outside`. Raises Unusable.

    With `domains`, a word that names none of these may be a domain name.
    """
    if word == "outside" or word in agents.known:
        return End(word, word, port)
    with contextlib.suppress(ValueError):
        return End(str(ipaddress.ip_address(word)), "", port)
    is_domain = domains and bool(as_domain(word))
    # No object has such a name, so this needs no right to list objects.
    if is_domain and word.endswith("."):
        return End(word, "", port)
    try:
        found = _find(agents, word, namespace, services=services)
    except Unusable as error:
        if not is_domain:
            raise
        if isinstance(error, _Missing):
            return End(word, "", port)
        raise Unusable(f"{error}; if {word} is a domain name, end it with a dot") from error
    title = f"{found['kind']} {full_name(found)}"
    if found["kind"] == "Service":
        address = found["spec"].get("clusterIP")
        if not address:
            raise Unusable(f"{title} is only a name for {found['spec']['externalName']}")
        port = _port(found, port)
        if address != "None":
            warn(f"{title} has the address {address}")
            return End(address, "", port)
    pods = [found]
    if found["kind"] != "Pod":
        labels, namespace = selector(found), found["metadata"]["namespace"]
        pods = agents.kubectl.objects("pods", namespace, labels=labels) if labels else []
    pods = list(filter(addresses, pods))
    if not pods:
        raise Unusable(f"{title}: no pod runs with an address")
    pod = max(pods, key=lambda each: (each["spec"]["nodeName"] in agents.nodes, is_ready(each)))
    node = pod["spec"]["nodeName"]
    if pod is not found:
        warn(f"{title}: examining {full_name(pod)} on {node} (1 of {len(pods)} pods)")
    return End(node if pod["spec"].get("hostNetwork") else full_name(pod), node, port)


def own_namespace(agents: Agents) -> str:
    """That of the context."""
    words = "config", "view", "--minify", "--output=jsonpath={..namespace}"
    return agents.kubectl.run(*words).strip() or "default"


def _find(agents: Agents, word: str, namespace: str, *, services: bool) -> Object:
    *before, name = word.split("/")
    kinds = [f"{kind}s" for kind in _SHORT if services or kind != "service"]
    if before and before[-1] in _KINDS:
        kinds = [_KINDS[before.pop()]]
    if len(before) > 1 or not all((*before, name)):
        raise Unusable(f"{word!r}: use [NAMESPACE/][KIND/]NAME. KIND: {', '.join(_SHORT)}")
    if "services" in kinds and not services:
        raise Unusable(f"{word}: only the destination of `why` can be a Service")
    namespace = before[0] if before else namespace or own_namespace(agents)
    for kind in kinds:
        if found := agents.kubectl.objects(kind, namespace, name):
            return found[0]
    raise _Missing(f"found no {name} among the {', '.join(kinds)} of the namespace {namespace}")


def _port(service: Object, given: str) -> str:
    """A Service answers no ping, so its only port is the default."""
    listed = service["spec"].get("ports", ())
    ports = {each.get("name", ""): f"{each['port']}/{each['protocol']}" for each in listed}
    if given or not ports:
        return ports.get(given, given)
    if len(ports) > 1:
        raise Unusable(f"name a port of {full_name(service)}: {', '.join(ports.values())}")
    return ports.popitem()[1]
