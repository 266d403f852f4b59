"""A second verdict on each connection, by another method than npc's.

It reads the objects of the API directly and paints: the tier that is asked last is painted first,
and an earlier tier covers it. It is slow, and knows nothing of events, groups or indexes.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any

Raw = dict[str, Any]
# Address, protocol and port; ("10.0.0.1", "", 0) for ICMP.
Spot = tuple[str, str, int]


@dataclass
class Cluster:
    """Objects by name, as the API server would list them."""

    pods: dict[str, Raw] = field(default_factory=dict)
    namespaces: dict[str, Raw] = field(default_factory=dict)
    nodes: dict[str, Raw] = field(default_factory=dict)
    policies: dict[str, Raw] = field(default_factory=dict)
    cluster_policies: dict[str, Raw] = field(default_factory=dict)
    # At most one: the addresses that pods can get.
    spaces: dict[str, Raw] = field(default_factory=dict)


def allows(
    cluster: Cluster, source: str, destination: str, protocol: str, port: int, node: str = ""
) -> bool:
    """Whether a connection may begin; with a node only what its pods say."""
    spots = {
        "egress": (source, (destination, protocol, port)),
        "ingress": (destination, (source, protocol, port)),
    }
    return all(
        paint(cluster, pod, direction, spot)
        for direction, (near, spot) in spots.items()
        for pod in cluster.pods.values()
        if near in pod["ips"] and node in ("", pod["node"])
    )


def paint(cluster: Cluster, pod: Raw, direction: str, spot: Spot) -> bool:
    """The colour of one spot after all coats: may the pod have this connection?"""
    far = spot[0]
    host = far in cluster.nodes[pod["node"]]["ips"]
    if host and direction == "ingress":
        return True
    allowed = True
    allowed = coat(cluster, pod, direction, spot, "Baseline", allowed)

    selecting = [
        policy
        for policy in cluster.policies.values()
        if policy["metadata"]["namespace"] == pod["namespace"]
        and selects(policy["spec"]["podSelector"], pod["labels"])
        and direction.capitalize() in types_of(policy["spec"])
    ]
    if selecting:
        allowed = host or far in pod["ips"]
        for policy in selecting:
            for rule in policy["spec"].get(direction) or []:
                if covers(cluster, pod, policy["metadata"]["namespace"], rule, direction, spot):
                    allowed = True
    return coat(cluster, pod, direction, spot, "Admin", allowed)


def coat(cluster: Cluster, pod: Raw, direction: str, spot: Spot, tier: str, below: bool) -> bool:
    """Covers the answer below with a tier of ClusterNetworkPolicies, the last rule first."""
    policies = [p for p in cluster.cluster_policies.values() if p["spec"]["tier"] == tier]
    policies.sort(key=lambda p: (p["spec"]["priority"], p["metadata"]["name"]), reverse=True)
    allowed = below
    for policy in policies:
        for rule in reversed(rules_for(cluster, policy, pod, direction)):
            peers = rule["from" if direction == "ingress" else "to"]
            if is_unreadable(rule):
                if rule["action"] != "Accept":
                    allowed = False
                continue
            if any(
                is_cluster_peer(cluster, peer, spot[0], candidate)
                and has_protocol(rule.get("protocols"), pod, candidate, direction, spot)
                for peer in peers
                for candidate in candidates(cluster, spot[0])
            ):
                allowed = {"Accept": True, "Deny": False, "Pass": below}[rule["action"]]
            elif could_cover(cluster, pod, rule, direction, spot):
                if rule["action"] == "Deny":
                    allowed = False
                elif rule["action"] == "Pass" and has_denials(cluster, pod, direction):
                    allowed = allowed and below
    return allowed


def rules_for(cluster: Cluster, policy: Raw, pod: Raw, direction: str) -> list[Raw]:
    """The rules of a ClusterNetworkPolicy that count for a pod."""
    subject, rules = policy["spec"]["subject"], policy["spec"].get(direction) or []
    if cluster.spaces and pod["namespace"] not in cluster.namespaces:
        might = selects(subject.get("pods", {}).get("podSelector"), pod["labels"])
        return [rule for rule in rules if might and is_denial(rule)]
    return rules if in_pods_peer(cluster, subject, pod) else []


def is_unreadable(rule: Raw) -> bool:
    known = {"namespaces", "pods", "nodes", "networks"}
    return any(peer.keys() - known for peer in rule.get("from") or rule["to"])


def is_denial(rule: Raw) -> bool:
    return bool(rule["action"] == "Deny" or (rule["action"] == "Pass" and is_unreadable(rule)))


def has_denials(cluster: Cluster, pod: Raw, direction: str) -> bool:
    policies = cluster.cluster_policies.values()
    return any(is_denial(r) for p in policies for r in rules_for(cluster, p, pod, direction))


def could_cover(cluster: Cluster, pod: Raw, rule: Raw, direction: str, spot: Spot) -> bool:
    """Whether the pod at the spot is unknown, and one can be made up that the rule is about."""
    address, protocol, port = spot
    blocks = [block for space in cluster.spaces.values() for block in space["blocks"]]
    known = [each for each in cluster.pods.values() if each["namespace"] in cluster.namespaces]
    if not any(within(address, block) for block in blocks) or any(
        address in each["ips"] for each in (*known, *cluster.nodes.values())
    ):
        return False
    names = [each.get("destinationNamedPort") for each in rule.get("protocols", [])]
    ports = [{"name": name, "protocol": protocol, "containerPort": port} for name in names]
    made_up = {"ports": ports if protocol else []}
    return has_protocol(rule.get("protocols"), pod, made_up, direction, spot) and any(
        peer.keys() & {"pods", "namespaces"} or is_cluster_peer(cluster, peer, address, None)
        for peer in rule.get("from") or rule["to"]
    )


def candidates(cluster: Cluster, address: str) -> Iterable[Raw | None]:
    """The pods with an address, or None for an address without."""
    return [pod for pod in cluster.pods.values() if address in pod["ips"]] or [None]


def types_of(spec: Raw) -> list[str]:
    return spec.get("policyTypes") or ["Ingress", *(["Egress"] if spec.get("egress") else [])]


def covers(
    cluster: Cluster, pod: Raw, namespace: str, rule: Raw, direction: str, spot: Spot
) -> bool:
    """Whether a rule of a NetworkPolicy is about the spot."""
    peers = rule.get("from" if direction == "ingress" else "to") or [None]
    return any(
        is_peer(cluster, peer, namespace, spot[0], candidate)
        and has_port(rule.get("ports"), pod, candidate, direction, spot)
        for peer in peers
        for candidate in candidates(cluster, spot[0])
    )


def is_peer(
    cluster: Cluster, peer: Raw | None, namespace: str, address: str, candidate: Raw | None
) -> bool:
    if peer is None:
        return True
    if "ipBlock" in peer:
        block = peer["ipBlock"]
        return within(address, block["cidr"]) and not any(
            within(address, hole) for hole in block.get("except", [])
        )
    if candidate is None or not selects(peer.get("podSelector"), candidate["labels"]):
        return False
    if "namespaceSelector" not in peer:
        return bool(candidate["namespace"] == namespace)
    return in_namespaces(cluster, peer["namespaceSelector"], candidate)


def is_cluster_peer(cluster: Cluster, peer: Raw, address: str, candidate: Raw | None) -> bool:
    if "networks" in peer:
        return any(within(address, block) for block in peer["networks"])
    if "nodes" in peer:
        return any(
            address in node["ips"] and selects(peer["nodes"], node["labels"])
            for node in cluster.nodes.values()
        )
    return candidate is not None and in_pods_peer(cluster, peer, candidate)


def in_pods_peer(cluster: Cluster, peer: Raw, pod: Raw) -> bool:
    if "namespaces" in peer:
        return in_namespaces(cluster, peer["namespaces"], pod)
    return in_namespaces(cluster, peer["pods"]["namespaceSelector"], pod) and selects(
        peer["pods"]["podSelector"], pod["labels"]
    )


def in_namespaces(cluster: Cluster, selector: Raw, pod: Raw) -> bool:
    namespace = cluster.namespaces.get(pod["namespace"])
    return namespace is not None and selects(selector, namespace["labels"])


def has_port(
    ports: list[Raw] | None, pod: Raw, candidate: Raw | None, direction: str, spot: Spot
) -> bool:
    if not ports:
        return True
    _, protocol, port = spot
    named = list(names_of(pod if direction == "ingress" else candidate))
    for entry in ports:
        wanted = entry.get("port")
        if protocol != entry.get("protocol", "TCP"):
            continue
        if wanted is None or (wanted, protocol, port) in named:
            return True
        if isinstance(wanted, int) and port in range(wanted, entry.get("endPort", wanted) + 1):
            return True
    return False


def has_protocol(
    protocols: list[Raw] | None, pod: Raw, candidate: Raw | None, direction: str, spot: Spot
) -> bool:
    if not protocols:
        return True
    _, protocol, port = spot
    named = list(names_of(pod if direction == "ingress" else candidate))
    for entry in protocols:
        if "destinationNamedPort" in entry:
            if (entry["destinationNamedPort"], protocol, port) in named:
                return True
            continue
        [(name, detail)] = entry.items()
        wanted = detail.get("destinationPort", {"range": {"start": 0, "end": 65535}})
        span = wanted.get("range") or {"start": wanted["number"], "end": wanted["number"]}
        if protocol == name.upper() and span["start"] <= port <= span["end"]:
            return True
    return False


def names_of(pod: Raw | None) -> Iterator[tuple[str, str, int]]:
    for port in pod["ports"] if pod is not None else ():
        yield port["name"], port["protocol"], port["containerPort"]


def selects(selector: Raw | None, labels: dict[str, str]) -> bool:
    selector = selector or {}
    if any(labels.get(k) != v for k, v in (selector.get("matchLabels") or {}).items()):
        return False
    for each in selector.get("matchExpressions") or []:
        value = labels.get(each["key"])
        met = {
            "In": value in each.get("values", []),
            "NotIn": value not in each.get("values", []),
            "Exists": value is not None,
            "DoesNotExist": value is None,
        }
        if not met[each["operator"]]:
            return False
    return True


def within(address: str, block: str) -> bool:
    return ipaddress.ip_address(address) in ipaddress.ip_network(block, strict=False)
