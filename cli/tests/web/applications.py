"""Clusters for the map: the objects that kubectl lists, and the records of three nodes."""

import datetime as dt
import random
from dataclasses import replace

from weave_client import Edge, Party, Record

NOW = dt.datetime(2026, 3, 5, 9, 30, tzinfo=dt.UTC)
NODES = {"n1": "192.0.2.1", "n2": "192.0.2.2", "n3": "192.0.2.3"}
API, REDIS = "10.96.0.1", "10.96.167.184"
DENIED = "egress denied: NetworkPolicy {} selects the source, and no rule allows it"

# For each workload, the servers that it calls. A "!" marks a blocked call.
_CALLS = {
    "boutique": {
        "loadgenerator": "frontend:8080",
        "frontend": "adservice:9555 cartservice:7070 checkoutservice:5050 currencyservice:7000"
        " productcatalogservice:3550 recommendationservice:8080 shippingservice:50051"
        " !shoppingassistantservice:8080",
        "checkoutservice": "cartservice:7070 currencyservice:7000 emailservice:8080"
        " paymentservice:50051 productcatalogservice:3550 shippingservice:50051",
        "recommendationservice": "productcatalogservice:3550",
        "cartservice": "redis-cart:6379",
    },
    "argocd": {
        "argocd-server": "argocd-redis:6379 argocd-repo-server:8081 argocd-dex-server:5556 api",
        "argocd-application-controller": "argocd-redis:6379 argocd-repo-server:8081 api",
        "argocd-applicationset-controller": "argocd-repo-server:8081 api",
        "argocd-notifications-controller": "argocd-repo-server:8081 api hooks.chat.example:443",
        "argocd-repo-server": "argocd-redis:6379 git.example.com:443 charts.example.org:443",
        "argocd-dex-server": "api login.example.com:443",
    },
    "monitoring": {
        "prometheus-k8s": "alertmanager-main:9093 kube-state-metrics:8443 grafana:3000 api nodes"
        " blackbox-exporter:9115 prometheus-operator:8443 kube-system/coredns:9153",
        "grafana": "prometheus-k8s:9090",
        "prometheus-adapter": "prometheus-k8s:9090 api",
        "prometheus-operator": "api",
        "kube-state-metrics": "api",
        "alertmanager-main": "alertmanager-main:9094 !events.pager.example:443",
    },
    "cert-manager": {
        "cert-manager": "api acme-v02.api.certificates.example:443",
        "cert-manager-cainjector": "api",
        "cert-manager-webhook": "api",
    },
    "ingress-nginx": {
        "ingress-nginx-controller": "api boutique/frontend:8080 argocd/argocd-server:8080"
        " monitoring/grafana:3000"
    },
    "kube-system": {"coredns": "api"},
}


def pod(name):
    namespace, _, own = name.partition("/")
    return Party("pod", namespace, own, "Pod", {"app": own})


def node(name):
    return Party("node", name=name, address=NODES[name])


def edge(source, destination, port, **more):
    return Edge(source, destination, "local", "TCP", port, NOW, **{"answered": 140} | more)


def calls(source, word):
    """A name outside has three addresses."""
    if word == "api":
        return [edge(source, node("n1"), 6443, via=API, answered=12)]
    if word == "nodes":
        return [edge(source, node(each), 10250) for each in NODES]
    name, port = word.removeprefix("!").split(":")
    if "." in name:
        addresses = (f"198.51.{len(name) + ord(name[0])}.{n}" for n in range(3))
        servers = [Party("outside", address=each, domain=name) for each in addresses]
    else:
        servers = [pod(name if "/" in name else f"{source.namespace}/{name}")]
    found = [edge(source, each, int(port)) for each in servers]
    if word.startswith("!"):
        reasons = (DENIED.format(f"{source.namespace}/{source.name}"),)
        return [replace(e, answered=0, blocked=9, is_allowed=False, reasons=reasons) for e in found]
    return found


def well_known():
    """32 workloads in six namespaces."""
    edges = [
        found
        for namespace, workloads in _CALLS.items()
        for name, listed in workloads.items()
        for word in listed.split()
        for found in calls(pod(f"{namespace}/{name}"), word)
    ]
    redis = Party("outside", address=REDIS)
    return [
        *edges,
        edge(node("n1"), pod("cert-manager/cert-manager-webhook"), 10250),
        edge(node("n2"), pod("ingress-nginx/ingress-nginx-controller"), 443, via="node"),
        edge(pod("argocd/argocd-server"), redis, 6379, answered=0, blocked=2, is_allowed=False),
    ]


def teams(namespaces, size):
    """Each has a tree of services. All are scraped, and a third call the next team."""
    chance = random.Random(1)
    areas = ["payments", "search", "identity", "warehouse", "recommendations", "billing"]
    roles = ["api-gateway", "worker", "postgresql-primary", "event-consumer", "cache", "scheduler"]
    spaces = [f"{areas[n % 6]}-{n // 6 + 1}" for n in range(namespaces)]
    edges = []
    for at, space in enumerate(spaces):
        names = [f"{space}/{areas[at % 6]}-{roles[n % 6]}-{n}" for n in range(size)]
        for number, name in enumerate(names):
            edges += calls(pod(f"{spaces[0]}/payments-worker-1"), f"{name}:9090")
            if number:
                edges += calls(pod(names[chance.randrange(number)]), f"{name}:8080")
            if chance.random() < 0.1:
                edges += calls(pod(name), "api")
            if chance.random() < 0.06:
                edges += calls(pod(name), f"api.vendor-{at}-{number}.example:443")
        other = chance.choice([each for each in spaces if each != space])
        gateway = f"{other}/{other.rpartition('-')[0]}-api-gateway-0"
        edges += calls(pod(names[1]), f"{'!' * (at % 3 == 0)}{gateway}:8443")
    return edges


def records(edges):
    """Each node has a third."""
    since = NOW - dt.timedelta(hours=1)
    return {
        name: Record(name, since, NOW, ("*",), tuple(edges[at::3])) for at, name in enumerate(NODES)
    }


def item(kind, name, namespace="", labels=None, status=None, **spec):
    metadata = {"name": name, "namespace": namespace, "labels": labels or {}}
    return {"kind": kind, "metadata": metadata, "spec": spec, "status": status or {}}


def running(name, on, labels):
    """A pod beside the agents."""
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    status["containerStatuses"] = [{"name": "weave", "state": {"running": {}}}]
    spec = {"nodeName": on, "hostNetwork": True, "containers": [{"name": "weave"}]}
    return item("Pod", name, "kube-system", labels, status, **spec)


def objects(edges):
    def service(name, address, port, app=None, **more):
        namespace, _, own = name.partition("/")
        spec = {"clusterIPs": [address], "ports": [{"port": port}], "selector": {"app": app or own}}
        return item("Service", own, namespace, **spec, **more)

    agent = {"name": "weave-net"}
    template = {"spec": {"containers": [{"command": ["weave_gossip"]}]}}
    spec = {"selector": {"matchLabels": agent}, "template": template}
    pods = {end for each in edges for end in (each.source, each.destination) if end.kind == "pod"}
    hook = {"service": {"namespace": "cert-manager", "name": "cert-manager-webhook"}}
    api = {"endpoints": [{"addresses": [NODES["n1"]]}], "ports": [{"port": 6443}]}
    return [
        item("DaemonSet", "weave-net", "kube-system", {}, {"desiredNumberScheduled": 3}, **spec),
        *(item("Node", name) for name in NODES),
        *(running(f"agent-{name}", name, agent) for name in NODES),
        *(item("Pod", e.name, e.namespace, e.labels, containers=[]) for e in pods),
        service("default/kubernetes", API, 443),
        service("argocd/argocd-redis", REDIS, 6379),
        service("cert-manager/cert-manager-webhook", "10.96.0.3", 10250),
        service("ingress-nginx/ingress-nginx-controller", "10.96.0.4", 443, type="LoadBalancer"),
        item("EndpointSlice", "kubernetes", "default") | api,
        item("ValidatingWebhookConfiguration", "hook") | {"webhooks": [{"clientConfig": hook}]},
    ]
