"""The NetworkPolicies of the benchmark. Does no I/O."""

from __future__ import annotations

from bench.scale.cluster import Object

MANY = 1000
# Each pod has its own label `app`, so five of the many policies select it.
_APPS = 200
_FIRST_PORT = 10000


def app(number: int) -> dict[str, str]:
    return {"app": f"app-{number % _APPS}"}


def to_server(source: str, udp_port: int = 0) -> Object:
    """Pods with the role `source` may reach the server, on all ports or on one."""
    rule: Object = {"from": [_pods({"role": source})]}
    if udp_port:
        rule["ports"] = [{"protocol": "UDP", "port": udp_port}]
    return _policy(f"server-from-{source}-{udp_port}", {"role": "server"}, ingress=[rule])


def many() -> list[Object]:
    """With that of the server, the cluster then has MANY. The last one isolates the witnesses.

    Calico tries policies in the order of their names, so those that allow the measured connection
    come after the others.
    """
    found = []
    for number in range(MANY - 3):
        peers, ports = [_pods(app(number + 1))], [{"port": _FIRST_PORT + number}]
        ingress, egress = [{"from": peers, "ports": ports}], [{"to": peers, "ports": ports}]
        found.append(_policy(f"app-{number}", app(number), ingress=ingress, egress=egress))
    targets = [_pods({"role": role}) for role in ("server", "witness")]
    return [
        *found,
        # Also for the strangers: it must remain the server's policy that blocks them.
        _policy("to-server", {}, egress=[{"to": targets}]),
        _policy("witnesses", {"role": "witness"}, ingress=[]),
    ]


def _pods(labels: dict[str, str]) -> Object:
    return {"podSelector": {"matchLabels": labels}}


def _policy(name: str, labels: dict[str, str], **rules: list[Object]) -> Object:
    spec = _pods(labels) | {"policyTypes": [each.title() for each in rules], **rules}
    return {"metadata": {"name": name}, "spec": spec}
