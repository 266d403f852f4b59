"""A made-up cluster, in the form in which an API server lists it.

Each namespace has 20 applications. Two of them run a pod on the node that is measured, so that it
has 100 pods. Of 1,000 policies 20 are in each namespace: four for all its pods, and one for each
application but the last four. So five select a pod, for both directions.
"""

from __future__ import annotations

from bench import pod_objects
from bench.pod_objects import Object
from weave_npc.pods.api_watches import PODS
from weave_npc.service.cluster import NAMESPACES, NETWORK_POLICIES, NODES

NODE = "node-0"
TEAMS = 50
APPS = 20
LOCAL_APPS = 2
# Those that policies for pods of the node have as peers.
NAMED_APPS = 6
# Of each namespace.
COMMON_POLICIES = 4
_POLICED_APPS = 16
# The policies of applications allow it to all; the common ones, which come first, are about others.
OPEN_PORT = 9000
_FIRST_PORT = 8000


def objects(pods: int, policies: int) -> dict[str, Object]:
    """All objects by path."""
    found: dict[str, Object] = {f"{NODES}/{NODE}": _named(NODE)}
    for number in range(TEAMS):
        labels = {"env": "production" if number % 3 else "test"}
        found[f"{NAMESPACES}/{team(number)}"] = _named(team(number), labels=labels)
    for number in range(pods):
        found[pod_path(number)] = pod(number)
    for number in range(policies):
        found[policy_path(number)] = policy(number)
    return found


def team(number: int) -> str:
    """The name of a namespace."""
    return f"team-{number % TEAMS:02d}"


def pod_path(number: int) -> str:
    """Where the API server has a pod."""
    return f"{_below(PODS, team(number))}/pod-{number:05d}"


def policy_path(number: int) -> str:
    """Where the API server has a policy."""
    return f"{_below(NETWORK_POLICIES, team(number))}/policy-{number // TEAMS:03d}"


def is_local(number: int) -> bool:
    """Whether a pod runs on the node that is measured."""
    return number // TEAMS < LOCAL_APPS


def address(number: int) -> str:
    """The address of a pod."""
    return f"10.32.{number >> 8}.{number & 255}"


def pod(number: int, app: int | None = None) -> Object:
    """A pod as large as those of a real cluster."""
    name = f"pod-{number:05d}"
    app = number // TEAMS % APPS if app is None else app
    node = NODE if is_local(number) else f"node-{number % 99 + 1}"
    found = pod_objects.pod(name, node, address(number), 0)
    labels = {
        "app": f"app-{app:02d}",
        "tier": ("web", "api", "db", "queue", "batch")[number % 5],
        "pod-template-hash": f"{app:010x}",
    }
    found["metadata"] |= {"namespace": team(number), "labels": labels, "resourceVersion": "1"}
    return found


def policy(number: int, block: str = "192.0.2.0/24") -> Object:
    """A policy with three rules for each direction, about two ports."""
    position = number // TEAMS
    port = _FIRST_PORT + position
    selector: Object = {}
    apps = {"podSelector": {"matchLabels": {"app": f"app-{position % APPS:02d}"}}}
    everywhere = {"namespaceSelector": {"matchLabels": {"env": "production"}}}
    peers: list[Object] = [apps, everywhere | apps, {"ipBlock": {"cidr": block}}]
    if position >= COMMON_POLICIES:
        port, peers[1] = OPEN_PORT, {"namespaceSelector": {}}
        app = (position - COMMON_POLICIES) % _POLICED_APPS
        selector = {"matchLabels": {"app": f"app-{app:02d}"}}
    ports = [{"protocol": protocol, "port": port} for protocol in ("TCP", "UDP")]
    spec = {
        "podSelector": selector,
        "policyTypes": ["Ingress", "Egress"],
        "ingress": [{"from": [peer], "ports": ports} for peer in peers],
        "egress": [{"to": [peer], "ports": ports} for peer in peers],
    }
    metadata = _named(f"policy-{position:03d}")["metadata"] | {"namespace": team(number)}
    return {"metadata": metadata, "spec": spec}


def _named(name: str, labels: dict[str, str] | None = None) -> Object:
    return {"metadata": {"name": name, "labels": labels or {}, "resourceVersion": "1"}}


def _below(listed: str, namespace: str) -> str:
    place, _, resource = listed.rpartition("/")
    return f"{place}/namespaces/{namespace}/{resource}"
