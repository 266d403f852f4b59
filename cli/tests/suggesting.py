"""Records and clusters for the tests of `policy suggest` and `policy allow`."""

import datetime as dt
from dataclasses import replace

import yaml

from weave_cli.policies.record.facts import Facts
from weave_cli.policies.record.joining import join
from weave_cli.policies.suggest.policies import Policy
from weave_cli.policies.suggest.suggestion import Wishes, suggest
from weave_client import Edge, Party, Record
from weave_model.prefix import Prefix
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.verdict import Flow, decide
from weave_policy.cluster_policy import parse_cluster_policy
from weave_policy.facts import Pod, PodKey, Protocol
from weave_policy.network_policy import parse_network_policy

VERSION = "policy.networking.k8s.io/v1beta1"
NOW = dt.datetime(2027, 1, 5, 12, tzinfo=dt.UTC)
HOUR = dt.timedelta(hours=1)
N1, N2 = (Party("node", name=f"n{n}", address=f"192.0.2.{n}") for n in (1, 2))
NODES = [{"ipBlock": {"cidr": f"192.0.2.{n}/32"}} for n in (1, 2, 3)]
ANYONE = [
    {"ipBlock": {"cidr": "0.0.0.0/0", "except": ["10.32.0.0/12"]}},
    {"ipBlock": {"cidr": "::/0", "except": ["fd00::/64"]}},
]


def pod(name, labels=None, controller="Pod", namespace="shop"):
    return Party("pod", namespace, name, controller, {"app": name} if labels is None else labels)


def outside(address, domain=""):
    return Party("outside", address=address, domain=domain)


def edge(source, destination, port=80, protocol="TCP", direction="local", **counts):
    counts = counts if counts.keys() & {"blocked", "unanswered"} else {"answered": 1} | counts
    return Edge(source, destination, direction, protocol, port, NOW, **counts)


def record(*edges, node="n1", **fields):
    made = Record(node, NOW - HOUR, NOW, ("*",), edges, pod_ranges=("fd00::/64", "10.32.0.0/12"))
    return replace(made, **fields)


def add_pod(facts, name, labels=None, namespace="shop", **container):
    metadata = {"namespace": namespace, "name": name, "labels": labels or {"app": name}}
    facts.add_pod({"metadata": metadata, "spec": {"containers": [container]}, "status": {}})


def shop():
    facts = Facts(node_addresses={f"192.0.2.{n}" for n in (1, 2, 3)})
    listed = [{"name": "http", "containerPort": 8080}, {"name": "up", "containerPort": 8081}]
    add_pod(facts, "web", ports=listed, readinessProbe={"httpGet": {"port": "up"}})
    return facts


def add_dns(facts):
    add_pod(facts, "coredns", {"k8s-app": "kube-dns"}, "kube-system")
    service(facts, "kube-system", "kube-dns", {"k8s-app": "kube-dns"}, 53, 53)


def service(facts, namespace, name, selector, port, target, **spec):
    ports = [
        {
            "port": port,
            "nodePort": 30080 * ("type" in spec),
            "targetPort": target,
            "protocol": "UDP" if port == 53 else "TCP",
        }
    ]
    spec |= {"selector": selector, "ports": ports}
    facts.add_service({"metadata": {"namespace": namespace, "name": name}, "spec": spec})


def policy(name, selected, **rules):
    types = [each.title() for each in rules]
    spec = {"podSelector": {"matchLabels": selected}, "policyTypes": types, **rules}
    metadata = {"name": name, "namespace": "shop"}
    return Policy(
        {
            "apiVersion": "networking.k8s.io/v1",
            "kind": "NetworkPolicy",
            "metadata": metadata,
            "spec": spec,
        }
    )


def admin(name, priority, tier="Admin", **rules):
    spec = {"tier": tier, "priority": priority, "subject": {"namespaces": {}}, **rules}
    return Policy(
        {
            "apiVersion": VERSION,
            "kind": "ClusterNetworkPolicy",
            "metadata": {"name": name},
            "spec": spec,
        }
    )


def applied(text):
    """As the API server returns them: with sorted keys, and without empty lists."""
    found = [yaml.safe_load(yaml.safe_dump(each)) for each in yaml.safe_load_all(text) if each]
    return [Policy(e | {"spec": {k: v for k, v in e["spec"].items() if v != []}}) for e in found]


def made(facts, *edges, own=(), others=(), namespaces=("shop",), **wishes):
    return suggest(join([record(*edges)]), facts, Wishes(namespaces, **wishes), own, others)


def text_of(facts, *edges, **options):
    return made(facts, *edges, **options).text()


def remarks(facts, *edges, **options):
    return "\n".join(made(facts, *edges, **options).remarks)


def specs(facts, *edges, **options):
    found = yaml.safe_load_all(text_of(facts, *edges, **options))
    return {each["metadata"]["name"].removeprefix("suggested-"): each["spec"] for each in found}


def ports(rule):
    return [(each["protocol"], each["port"]) for each in rule["ports"]]


def allows(text, source, destination, port=80, protocol="TCP", others=()):
    """What npc decides."""
    parsers = {"NetworkPolicy": parse_network_policy, "ClusterNetworkPolicy": parse_cluster_policy}
    parsed = [parsers[each.kind](each.raw) for each in (*applied(text), *others)]
    assert not any(each.problems for each in parsed)
    ends = source, destination
    addresses = [Prefix.parse(e.address or f"10.32.0.{n}") for n, e in enumerate(ends, 1)]
    pods = [
        Pod(PodKey(end.namespace, end.name), dict(end.labels), addresses=(address,), node="n9")
        for end, address in zip(ends, addresses, strict=True)
        if end.kind == "pod"
    ]
    namespaces = {e.namespace: {"kubernetes.io/metadata.name": e.namespace} for e in ends}
    world = World.of(namespaces, {}, pods, [each.policy for each in parsed])
    names = tuple(filter(None, [destination.domain]))
    return decide(world, Flow(*addresses, Protocol(protocol), port, names=names)).allowed
