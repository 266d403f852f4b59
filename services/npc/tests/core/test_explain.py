"""A verdict names the policy that decides, and the rule that nearly allows the connection."""

from __future__ import annotations

from typing import Any

import pytest

from weave_model.prefix import Prefix
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.explain import flow_text, judgement_text, nearest
from weave_npc.core.verdicts.verdict import Flow, decide
from weave_policy.facts import Namespace, Node, Pod, PodKey, Protocol
from weave_policy.network_policy import parse_network_policy

WEB, DB, OUTSIDE = map(Prefix.parse, ("10.32.0.2", "10.40.0.1", "192.0.2.1"))


def shop(*rules: dict[str, Any]) -> World:
    """Two pods; the policy `db` isolates the database but for these rules."""
    world = World()
    world.put_namespace(Namespace("shop", {"team": "blue"}))
    world.put_node(Node("n1", addresses=(Prefix.parse("192.0.2.9"),)))
    world.put_pod(Pod(PodKey("shop", "web-1"), {"app": "web"}, (WEB,)))
    world.put_pod(Pod(PodKey("shop", "db-0"), {"app": "db"}, (DB,)))
    spec = {"podSelector": {"matchLabels": {"app": "db"}}, "ingress": list(rules)}
    raw = {"metadata": {"namespace": "shop", "name": "db"}, "spec": spec}
    world.put_policy(parse_network_policy(raw).policy)
    return world


def explain(world: World, source: Prefix = WEB, port: int = 5432) -> tuple[str, str]:
    flow = Flow(source, DB, Protocol.TCP, port)
    judgement = decide(world, flow).judgements[-1]
    return judgement_text(judgement), str(nearest(world, flow, judgement))


def peers(**labels: str) -> list[dict[str, Any]]:
    return [{"podSelector": {"matchLabels": labels}}]


def test_flow_names_pods_and_nodes() -> None:
    flow = Flow(WEB, DB, Protocol.TCP, 5432)
    ping = Flow(Prefix.parse("192.0.2.9"), OUTSIDE)

    assert (
        flow_text(shop(), flow) == "TCP shop/web-1 (10.32.0.2) -> shop/db-0 (10.40.0.1) port 5432"
    )
    assert flow_text(shop(), ping) == "ICMP node n1 (192.0.2.9) -> 192.0.2.1"


def test_allowed_flow_names_the_rule() -> None:
    said, miss = explain(shop({"from": peers(app="api")}, {"from": peers(app="web")}))

    assert said == "ingress allowed by rule 2 of NetworkPolicy shop/db"
    assert miss == "None"


@pytest.mark.parametrize(
    ("rule", "reason"),
    [
        ({"from": peers(app="api")}, "it wants app=api, shop/web-1 has app=web"),
        ({"from": peers(tier="x")}, "it wants tier=x, shop/web-1 has no label tier"),
        ({"ports": [{"port": 80}]}, "it allows TCP 80"),
        ({"ports": [{"port": "sql"}]}, "it allows port 'sql'"),
        ({"from": [{"ipBlock": {"cidr": "10.0.0.0/24"}}]}, "it allows 10.0.0.0/24"),
        (
            {"from": [{"namespaceSelector": {"matchLabels": {"team": "red"}}}]},
            "it wants team=red, namespace shop has team=blue",
        ),
    ],
)
def test_denied_flow_names_the_nearest_rule(rule: dict[str, Any], reason: str) -> None:
    far = {"from": peers(app="api"), "ports": [{"port": 1}]}

    said, miss = explain(shop(far, rule))

    assert said == (
        "ingress denied: NetworkPolicy shop/db selects the destination, and no rule allows it"
    )
    assert miss == f"rule 2 of NetworkPolicy shop/db: {reason}"


def test_isolated_pod_without_rules_has_no_near_miss() -> None:
    assert explain(shop())[1] == "None"
