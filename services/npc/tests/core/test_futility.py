"""Which parts of a policy cannot work, and which only wait for their pods."""

from __future__ import annotations

from typing import Any

import pytest

from weave_npc.core.verdicts.futility import ONLY_HOST_PODS, Futility
from weave_policy.cluster_policy import parse_cluster_policy
from weave_policy.facts import NamedPort, Pod, PodKey, Protocol
from weave_policy.network_policy import parse_network_policy
from weave_policy.selector import Selector

HTTP = (NamedPort("http", Protocol.TCP, 8080),)
PODS = [
    Pod(PodKey("shop", "web"), {"app": "web", "tier": "front"}, ports=HTTP),
    Pod(PodKey("shop", "db"), {"app": "db"}),
]
ON_HOSTS = [
    Pod(PodKey("shop", "exporter"), {"app": "exporter", "tier": "front"}),
    Pod(PodKey("watch", "agent"), {"app": "agent"}),
]
NAMESPACES = {name: {"name": name} for name in ("shop", "watch", "empty")}


def labelled(**labels: str) -> dict[str, Any]:
    return {"podSelector": {"matchLabels": labels}}


def plain(spec: dict[str, Any], namespace: str = "shop") -> tuple[str, ...]:
    raw = {"metadata": {"namespace": namespace, "name": "p"}, "spec": spec}
    parsed = parse_network_policy(raw)
    assert not parsed.problems
    return Futility(PODS, ON_HOSTS, NAMESPACES, [parsed.policy]).texts(parsed.policy)


def admin(subject: dict[str, Any], **rules: Any) -> tuple[str, ...]:
    spec = {"tier": "Admin", "priority": 1, "subject": subject, **rules}
    parsed = parse_cluster_policy({"metadata": {"name": "p"}, "spec": spec})
    assert not parsed.problems
    return Futility(PODS, ON_HOSTS, NAMESPACES, [parsed.policy]).texts(parsed.policy)


def test_policy_for_only_host_pods_cannot_work() -> None:
    others = {"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["web", "db"]}]}
    found = [
        plain(labelled(app="exporter")),
        plain({"podSelector": others}),
        plain({"podSelector": {}}, "watch"),
        admin({"namespaces": {"matchLabels": {"name": "watch"}}}),
        admin({"pods": labelled(app="agent") | {"namespaceSelector": {}}}),
    ]

    assert set(found) == {(ONLY_HOST_PODS,)}


def test_policy_with_another_pod_or_without_any_is_fine() -> None:
    found = [
        plain({"podSelector": {}}),
        plain(labelled(tier="front")),
        plain(labelled(app="next")),
        plain(labelled(app="agent")),
        plain({"podSelector": {}}, "empty"),
        admin({"namespaces": {}}),
        admin({"namespaces": {"matchLabels": {"name": "empty"}}}),
    ]

    assert set(found) == {()}


@pytest.mark.parametrize(
    ("peers", "is_told"),
    [
        ([labelled(app="exporter")], True),
        ([labelled(app="web"), labelled(app="exporter")], True),
        ([labelled(app="exporter"), {"ipBlock": {"cidr": "192.0.2.0/24"}}], False),
        ([labelled(tier="front")], False),
        ([labelled(app="next")], False),
    ],
)
def test_peer_with_only_host_pods_cannot_work(peers: list[Any], is_told: bool) -> None:
    found = plain(labelled(app="db") | {"ingress": [{"ports": [{"port": 1}]}, {"from": peers}]})

    start = "ingress rule 2: the peer with app=exporter matches only pods with hostNetwork"
    assert [each.startswith(start) for each in found] == [True] * is_told


@pytest.mark.parametrize(
    ("servers", "port", "is_told"),
    [
        (labelled(app="web"), {"port": "htp"}, True),
        (labelled(app="web"), {"port": "http", "protocol": "UDP"}, True),
        (labelled(app="db"), {"port": "http"}, True),
        (labelled(app="web"), {"port": "http"}, False),
        (labelled(app="next"), {"port": "htp"}, False),
        ({"podSelector": {}}, {"port": "metrics"}, False),
    ],
)
def test_named_port_needs_a_server_that_has_it(servers: Any, port: Any, is_told: bool) -> None:
    ingress = plain(servers | {"ingress": [{"ports": [port]}]})
    egress = plain(labelled(app="db") | {"egress": [{"to": [servers], "ports": [port]}]})

    for found in (ingress, egress):
        assert [f"port named {port['port']!r}" in each for each in found] == [True] * is_told


def test_deny_rule_with_a_mistyped_port_is_told() -> None:
    deny = {
        "action": "Deny",
        "from": [{"namespaces": {}}],
        "protocols": [{"destinationNamedPort": "htp"}],
    }

    found = admin({"pods": labelled(app="web") | {"namespaceSelector": {}}}, ingress=[deny])

    assert found == ("ingress rule 1: no pod that the policy selects has a port named 'htp'",)


def test_many_findings_are_summed_up() -> None:
    ports = [{"port": f"p{number}"} for number in range(100)]

    found = plain(labelled(app="web") | {"ingress": [{"ports": ports}]})

    assert found[3:] == ("and 97 more",)


def test_work_is_no_product_of_pods_and_policies(monkeypatch: pytest.MonkeyPatch) -> None:
    count, asked, matches = 1000, [], Selector.matches
    monkeypatch.setattr(Selector, "matches", lambda *both: asked.append(1) or matches(*both))
    pods = [Pod(PodKey("shop", f"p{n}"), {"app": f"a{n}"}, ports=HTTP) for n in range(count)]
    policies = []
    for number in range(count):
        rule = {"from": [labelled(app=f"a{number + 1}")], "ports": [{"port": "http"}]}
        spec = labelled(app=f"a{number}") | {"ingress": [rule]}
        raw = {"metadata": {"namespace": "shop", "name": "p"}, "spec": spec}
        policies.append(parse_network_policy(raw).policy)

    futility = Futility(pods, ON_HOSTS, NAMESPACES, policies)

    assert not any(map(futility.texts, policies))
    assert len(asked) <= 5 * count
