"""Random small clusters, and the events that lead to them in any order."""

from __future__ import annotations

from random import Random
from typing import Any

from services.npc.tests.core.oracle import Cluster, Raw
from weave_model.prefix import Prefix
from weave_npc.core.cluster.world import World
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.verdicts.verdict import Flow
from weave_policy.cluster_policy import parse_cluster_policy
from weave_policy.facts import NamedPort, Namespace, Node, Pod, PodKey, Protocol
from weave_policy.network_policy import parse_network_policy
from weave_policy.policy import Networks, PolicyRef

NAMESPACES = ("a", "b", "c")
NODES = ("n1", "n2")
PORTS = (80, 81, 82, 5353)
BLOCKS = ("10.1.0.0/16", "10.1.0.2/31", "0.0.0.0/0", "192.0.2.0/24", "fd00::/64", "::/0")
OUTSIDE = ("192.0.2.7", "198.51.100.1", "2001:db8::1")
UNKNOWN = ("10.1.0.9", "fd00::9")


def random_cluster(rng: Random) -> Cluster:
    """A cluster of some pods with up to four policies of each kind."""
    cluster = Cluster()
    for number, name in enumerate(NODES, 1):
        ips = [f"10.9.0.{number}", f"fd09::{number}"]
        cluster.nodes[name] = {"labels": _labels(rng), "ips": ips}
    for name in NAMESPACES:
        if rng.random() < 0.95:
            cluster.namespaces[name] = {"labels": {"name": name, **_labels(rng)}}
    for number in range(1, rng.randint(2, 6)):
        cluster.pods[f"p{number}"] = _pod(rng, number)
    for number in range(rng.randint(0, 4)):
        namespace = rng.choice(NAMESPACES)
        name = f"np{number}"
        cluster.policies[name] = {
            "metadata": {"namespace": namespace, "name": name},
            "spec": _network_policy(rng),
        }
    for number in range(rng.randint(0, 4)):
        name = f"cnp{number}"
        cluster.cluster_policies[name] = {
            "metadata": {"name": name},
            "spec": _cluster_policy(rng),
        }
    return cluster


def incomplete_cluster(rng: Random) -> Cluster:
    """The same with pod ranges, in which pods and a namespace may be unknown."""
    cluster = random_cluster(rng)
    # One node is inside, as its overlay address is.
    blocks = [rng.choice(("10.1.0.0/16", "10.0.0.0/8")), rng.choice(("fd00::/64", "fd00::/8"))]
    cluster.spaces["pods"] = {"blocks": blocks}
    if rng.random() < 0.3:
        cluster.namespaces.pop(rng.choice(NAMESPACES), None)
    return cluster


def events(rng: Random, before: Cluster, after: Cluster) -> list[tuple[str, str, Raw | None]]:
    """Changes from one cluster to the other: (kind, name, object or None), in a random order."""
    listed: list[tuple[str, str, Raw | None]] = []
    for kind in vars(after):
        old, new = getattr(before, kind), getattr(after, kind)
        listed += [(kind, name, None) for name in old.keys() - new.keys()]
        listed += [(kind, name, each) for name, each in new.items()]
    listed.sort(key=lambda event: event[:2])
    rng.shuffle(listed)
    return listed


def apply(
    world: World | Enforcement, kind: str, name: str, raw: Raw | None, before: Cluster
) -> None:
    """Tells the world one event."""
    match kind, raw:
        case "pods", None:
            world.remove_pod(PodKey(before.pods[name]["namespace"], name))
        case "pods", dict():
            old = before.pods.get(name)
            # A pod never changes its namespace: another one with that name came in its place.
            if old is not None and old["namespace"] != raw["namespace"]:
                world.remove_pod(PodKey(old["namespace"], name))
            world.put_pod(pod_facts(name, raw))
        case "namespaces", None:
            world.remove_namespace(name)
        case "namespaces", dict():
            world.put_namespace(Namespace(name, raw["labels"]))
        case "nodes", dict():
            addresses = tuple(map(Prefix.parse, raw["ips"]))
            world.put_node(Node(name, raw["labels"], addresses))
        case "policies", _:
            old = before.policies.get(name)
            if old is not None:
                world.remove_policy(PolicyRef("NetworkPolicy", old["metadata"]["namespace"], name))
            if raw is not None:
                world.put_policy(parse_network_policy(raw).policy)
        case "cluster_policies", None:
            world.remove_policy(PolicyRef("ClusterNetworkPolicy", "", name))
        case "cluster_policies", dict():
            world.put_policy(parse_cluster_policy(raw).policy)
        case _:
            assert kind == "spaces", f"unexpected event {kind} {name}"
            assert raw is not None
            _put_space(world, Networks(tuple(map(Prefix.parse, raw["blocks"]))))


def _put_space(world: World | Enforcement, space: Networks) -> None:
    if isinstance(world, World):
        world.pod_space = space
    else:
        world.put_pod_space(space)


def pod_facts(name: str, raw: Raw) -> Pod:
    """A pod as the world knows it."""
    return Pod(
        PodKey(raw["namespace"], name),
        raw["labels"],
        tuple(map(Prefix.parse, raw["ips"])),
        tuple(
            NamedPort(port["name"], Protocol(port["protocol"]), port["containerPort"])
            for port in raw["ports"]
        ),
        raw["node"],
    )


def random_flow(rng: Random, cluster: Cluster) -> tuple[str, str, str, int]:
    """Source, destination, protocol and port; at least one end is a pod."""
    family = rng.choice((0, 0, 1))
    pods = [pod["ips"][family] for pod in cluster.pods.values()]
    others = [node["ips"][family] for node in cluster.nodes.values()]
    others += [address for address in OUTSIDE if (":" in address) == bool(family)]
    ends = [rng.choice(pods), rng.choice(pods if rng.random() < 0.7 else others)]
    if cluster.spaces and rng.random() < 0.4:
        ends[1] = UNKNOWN[family]
    rng.shuffle(ends)
    if rng.random() < 0.1:
        return ends[0], ends[1], "", 0
    return ends[0], ends[1], rng.choice(list(Protocol)), rng.choice(PORTS)


def as_flow(source: str, destination: str, protocol: str, port: int) -> Flow:
    """The same for the product."""
    return Flow(
        Prefix.parse(source),
        Prefix.parse(destination),
        Protocol(protocol) if protocol else None,
        port,
    )


def _pod(rng: Random, number: int) -> Raw:
    names = rng.sample(("web", "dns", "admin"), rng.randint(0, 2))
    return {
        "namespace": rng.choice(NAMESPACES),
        "labels": _labels(rng),
        "ips": [f"10.1.0.{number}", f"fd00::{number}"],
        "node": rng.choice(NODES),
        "ports": [
            {
                "name": name,
                "protocol": rng.choice(list(Protocol)),
                "containerPort": rng.choice(PORTS),
            }
            for name in names
        ],
    }


def _labels(rng: Random) -> dict[str, str]:
    return {key: rng.choice("xy") for key in ("app", "tier") if rng.random() < 0.7}


def _selector(rng: Random) -> Raw:
    kind = rng.random()
    if kind < 0.3:
        return {}
    if kind < 0.7:
        return {"matchLabels": {rng.choice(("app", "tier")): rng.choice("xy")}}
    operator = rng.choice(("In", "NotIn", "Exists", "DoesNotExist"))
    expression: Raw = {"key": rng.choice(("app", "tier")), "operator": operator}
    if operator.endswith("In"):
        expression["values"] = rng.sample("xyz", rng.randint(1, 2))
    return {"matchExpressions": [expression]}


def _network_policy(rng: Random) -> Raw:
    spec: Raw = {"podSelector": _selector(rng)}
    if rng.random() < 0.7:
        spec["policyTypes"] = rng.sample(["Ingress", "Egress"], rng.randint(1, 2))
    for direction, field in (("ingress", "from"), ("egress", "to")):
        if rng.random() < 0.7:
            spec[direction] = [_network_rule(rng, field) for _ in range(rng.randint(0, 2))]
    return spec


def _network_rule(rng: Random, field: str) -> Raw:
    rule: Raw = {}
    if rng.random() < 0.8:
        rule[field] = [_network_peer(rng) for _ in range(rng.randint(0, 2))]
    if rng.random() < 0.6:
        rule["ports"] = [_network_port(rng) for _ in range(rng.randint(0, 2))]
    return rule


def _network_peer(rng: Random) -> Raw:
    match rng.randrange(4):
        case 0:
            return {"podSelector": _selector(rng)}
        case 1:
            return {"namespaceSelector": _selector(rng)}
        case 2:
            return {"namespaceSelector": _selector(rng), "podSelector": _selector(rng)}
        case _:
            block = rng.choice(BLOCKS)
            inside = {
                "10.1.0.0/16": "10.1.0.2/32",
                "0.0.0.0/0": "10.1.0.0/30",
                "::/0": "fd00::2/127",
            }
            holes = [inside[block]] if block in inside and rng.random() < 0.5 else []
            return {"ipBlock": {"cidr": block, "except": holes}}


def _network_port(rng: Random) -> Raw:
    port: Raw = {"protocol": rng.choice(list(Protocol))} if rng.random() < 0.8 else {}
    match rng.randrange(4):
        case 0:
            port["port"] = rng.choice(PORTS)
        case 1:
            port |= {"port": 80, "endPort": rng.choice((80, 81, 82))}
        case 2:
            port["port"] = rng.choice(("web", "dns", "admin"))
        case _:
            pass
    return port


def _cluster_policy(rng: Random) -> Raw:
    spec: Raw = {
        "tier": rng.choice(("Admin", "Baseline")),
        "priority": rng.randrange(3),
        "subject": _pods_peer(rng),
    }
    for direction in ("ingress", "egress"):
        if rng.random() < 0.7:
            spec[direction] = [_cluster_rule(rng, direction) for _ in range(rng.randint(1, 3))]
    return spec


def _pods_peer(rng: Random) -> Raw:
    if rng.random() < 0.5:
        return {"namespaces": _selector(rng)}
    return {"pods": {"namespaceSelector": _selector(rng), "podSelector": _selector(rng)}}


def _cluster_rule(rng: Random, direction: str) -> Raw:
    field = "from" if direction == "ingress" else "to"
    peers = [_cluster_peer(rng, direction) for _ in range(rng.randint(1, 2))]
    rule: Raw = {"action": rng.choice(("Accept", "Deny", "Pass")), field: peers}
    if rng.random() < 0.5:
        rule["protocols"] = [_protocol(rng) for _ in range(rng.randint(1, 2))]
    return rule


def _cluster_peer(rng: Random, direction: str) -> Raw:
    kind = rng.random()
    if kind < 0.03:
        return {"someLaterPeer": {}}
    if direction == "ingress" or kind < 0.6:
        return _pods_peer(rng)
    if kind < 0.75:
        return {"nodes": _selector(rng)}
    return {"networks": rng.sample(BLOCKS, rng.randint(1, 2))}


def _protocol(rng: Random) -> dict[str, Any]:
    if rng.random() < 0.3:
        return {"destinationNamedPort": rng.choice(("web", "dns", "admin"))}
    name = rng.choice(("tcp", "udp", "sctp"))
    match rng.randrange(3):
        case 0:
            return {name: {"destinationPort": {"number": rng.choice(PORTS)}}}
        case 1:
            return {name: {"destinationPort": {"range": {"start": 80, "end": 82}}}}
        case _:
            return {name: {}}
