"""Objects with parts that this release does not know: a policy then allows less, never more."""

from __future__ import annotations

from typing import Any

import pytest

from weave_model.prefix import Prefix
from weave_policy.cluster_policy import parse_cluster_policy
from weave_policy.facts import Protocol
from weave_policy.network_policy import parse_block, parse_network_policy
from weave_policy.policy import Action, Networks, Parsed, PodGroup, PortRange
from weave_policy.selector import EVERYTHING


def network_policy(**spec: Any) -> Parsed:
    return parse_network_policy({"metadata": {"namespace": "shop", "name": "db"}, "spec": spec})


def cluster_policy(**rule: Any) -> Parsed:
    subject: dict[str, Any] = {"namespaces": {}}
    spec = {"tier": "Admin", "priority": 1, "subject": subject, "ingress": [rule]}
    return parse_cluster_policy({"metadata": {"name": "all"}, "spec": spec})


def test_network_policy_without_types_isolates_ingress_only() -> None:
    policy, problems = network_policy(podSelector={})

    assert policy.ingress == ()
    assert policy.egress is None
    assert problems == ()


def test_network_policy_with_egress_rules_and_no_types_isolates_both() -> None:
    policy, _ = network_policy(egress=[{}])

    assert policy.ingress == ()
    assert policy.egress is not None
    assert policy.egress[0].peers is None


@pytest.mark.parametrize(
    ("peer", "problem"),
    [
        ({"ipBlock": {"cidr": "10.0.0.300/8"}}, "10.0.0.300/8"),
        ({"ipBlock": {"cidr": "010.0.0.0/8"}}, "010.0.0.0/8"),
        ({"ipBlock": {"cidr": "::ffff:10.0.0.0/104"}}, "written as IPv6"),
        ({"ipBlock": {"cidr": "10.0.0.0/8", "except": ["x"]}}, "'x'"),
        ({"podSelector": {"matchExpressions": [{"key": "a", "operator": "Like"}]}}, "'Like'"),
        ({"laterSelector": {}}, "laterSelector"),
        ({}, "unknown peer"),
    ],
)
def test_network_policy_peer_that_is_not_understood_matches_nothing(
    peer: dict[str, Any], problem: str
) -> None:
    policy, problems = network_policy(ingress=[{"from": [peer]}])

    assert policy.ingress is not None
    assert policy.ingress[0].peers == ()
    assert len(problems) == 1
    assert problem in problems[0]


@pytest.mark.parametrize(
    "port",
    [
        {"protocol": "DCCP", "port": 1},
        {"port": "web", "endPort": 90},
        {"port": 90, "endPort": 80},
        {"endPort": 80},
        {"port": 80, "sourcePort": 1},
    ],
)
def test_network_policy_port_that_is_not_understood_matches_nothing(port: dict[str, Any]) -> None:
    policy, problems = network_policy(ingress=[{"ports": [port]}])

    assert policy.ingress is not None
    assert policy.ingress[0].ports == ()
    assert len(problems) == 1


def test_network_policy_rule_with_an_unknown_field_matches_nothing() -> None:
    policy, problems = network_policy(ingress=[{"from": [], "unless": []}])

    assert policy.ingress is not None
    assert policy.ingress[0].peers == ()
    assert "'unless'" in problems[0]


def test_network_policy_with_an_unknown_subject_selects_the_namespace() -> None:
    selector = {"matchExpressions": [{"key": "a", "operator": "In"}]}

    policy, problems = network_policy(podSelector=selector)

    assert policy.subject == PodGroup("shop", EVERYTHING)
    assert "all pods of the namespace" in problems[0]


def test_network_policy_with_an_unknown_type_isolates_both_directions() -> None:
    policy, problems = network_policy(policyTypes=["Forward"])

    assert policy.ingress == policy.egress == ()
    assert "'Forward'" in problems[0]


def test_equal_rules_of_two_policies_are_one_object() -> None:
    """Else 1,000 policies would take twice the memory."""
    [first], [second] = (
        network_policy(ingress=[{"ports": [{"port": 80}]}]).policy.ingress or () for _ in range(2)
    )

    assert first is second


def test_block_with_host_bits_is_masked() -> None:
    assert parse_block("10.0.0.5/24") == Prefix.parse("10.0.0.0/24")


def test_exception_of_a_block_is_taken_out_of_that_block_only() -> None:
    blocks = [
        {"ipBlock": {"cidr": "10.0.0.0/30", "except": ["10.0.0.0/31"]}},
        {"ipBlock": {"cidr": "10.0.0.0/32"}},
    ]

    policy, _ = network_policy(ingress=[{"from": blocks}])

    assert policy.ingress is not None
    assert tuple(Networks(peer.blocks) for peer in policy.ingress[0].peers) == (
        Networks((Prefix.parse("10.0.0.2/31"),)),
        Networks((Prefix.parse("10.0.0.0/32"),)),
    )


@pytest.mark.parametrize(
    "part",
    [
        {"from": [{"laterPeer": {}}]},
        {"from": [{"namespaces": {}, "pods": {}}]},
        {"from": [{}]},
        {"from": [{"namespaces": {}}], "protocols": [{"dccp": {}}]},
        {"from": [{"namespaces": {}}], "protocols": [{"tcp": {"sourcePort": 1}}]},
        {"from": [{"namespaces": {}}], "later": 1},
    ],
)
@pytest.mark.parametrize("action", ["Accept", "Deny", "Pass", "Log"])
def test_cluster_policy_rule_that_is_not_understood_fails_closed(
    part: dict[str, Any], action: str
) -> None:
    policy, problems = cluster_policy(action=action, **part)

    assert policy.ingress is not None
    [rule] = policy.ingress
    assert (rule.action, rule.peers) == (
        (Action.ACCEPT, ()) if action == "Accept" else (Action.DENY, None)
    )
    assert len(problems) == 1


def test_cluster_policy_protocol_without_a_port_means_all_ports() -> None:
    policy, problems = cluster_policy(
        action="Deny", **{"from": [{"namespaces": {}}]}, protocols=[{"udp": {}}]
    )

    assert problems == ()
    assert policy.ingress is not None
    assert policy.ingress[0].ports == (PortRange(Protocol.UDP),)


def test_cluster_policy_without_rules_says_nothing_about_a_direction() -> None:
    assert cluster_policy(action="Deny", **{"from": [{"namespaces": {}}]}).policy.egress is None


@pytest.mark.parametrize("spec", [[], "x", {"ingress": 1}, {"podSelector": "x"}])
def test_network_policy_of_an_unknown_form_isolates_its_namespace(spec: Any) -> None:
    metadata = {"namespace": "shop", "name": "db"}

    policy, problems = parse_network_policy({"metadata": metadata, "spec": spec or "x"})

    assert policy.subject == PodGroup("shop", EVERYTHING)
    assert policy.ingress == ()
    assert len(problems) == 1


@pytest.mark.parametrize("rule", ["x", {"from": 1}, {"from": ["x"]}, {"ports": [{"port": {}}]}])
def test_network_policy_rule_of_an_unknown_form_allows_nothing(rule: Any) -> None:
    policy, problems = network_policy(podSelector={"matchLabels": {"a": "b"}}, ingress=[rule])

    assert policy.subject != PodGroup("shop", EVERYTHING)
    assert policy.ingress is not None
    assert () in (policy.ingress[0].peers, policy.ingress[0].ports)
    assert len(problems) == 1


def test_cluster_policy_with_an_unknown_subject_only_denies() -> None:
    rules = [{"action": action, "from": [{"namespaces": {}}]} for action in Action]
    spec = {"tier": "Admin", "priority": 1, "subject": {"later": {}}, "ingress": rules}

    policy, problems = parse_cluster_policy({"metadata": {"name": "all"}, "spec": spec})

    assert policy.ingress is not None
    assert [rule.action for rule in policy.ingress] == [Action.DENY]
    assert "the Deny rules apply to all pods" in problems[0]


@pytest.mark.parametrize("spec", [None, "x", {"subject": 1, "ingress": ["x"]}])
def test_cluster_policy_of_an_unknown_form_is_a_problem(spec: Any) -> None:
    assert parse_cluster_policy({"metadata": {"name": "all"}, "spec": spec}).problems
