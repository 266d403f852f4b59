"""A copy of a multicast or broadcast packet meets the named ports of its member."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.npc.tests.core.clusters import as_flow
from services.npc.tests.core.interpreter import passes
from weave_model.prefix import Prefix
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.verdicts.verdict import decide
from weave_policy.cluster_policy import parse_cluster_policy
from weave_policy.facts import NamedPort, Namespace, Pod, PodKey, Protocol

ALL = {"namespaces": {}}
DENY = {"action": "Deny", "from": [ALL], "protocols": [{"destinationNamedPort": "gossip"}]}
SPEC = {"tier": "Admin", "priority": 1, "subject": ALL, "ingress": [DENY]}


@pytest.mark.parametrize("port", [7001, 7002])
@pytest.mark.parametrize(
    ("network", "group"),
    [("10.1.0.", "239.1.1.1"), ("10.1.0.", "255.255.255.255"), ("fd00::", "ff15::1")],
)
def test_deny_rule_closes_only_the_named_port_of_the_member(
    network: str, group: str, port: int
) -> None:
    enforcement = Enforcement()
    enforcement.put_namespace(Namespace("shop"))
    enforcement.put_policy(parse_cluster_policy({"metadata": {"name": "a"}, "spec": SPEC}).policy)
    for number in (1, 2):
        key, addresses = PodKey("shop", f"p{number}"), (Prefix.parse(f"{network}{number}"),)
        ports = (NamedPort("gossip", Protocol.UDP, 7000 + number),)
        enforcement.put_pod(Pod(key, addresses=addresses, ports=ports))
        enforcement.admit(key, addresses)
    enforcement.take_change()

    copy = replace(as_flow(f"{network}1", group, "UDP", port), member=Prefix.parse(f"{network}2"))

    assert passes(enforcement.table(), copy) is (port != 7002)
    assert decide(enforcement.world, copy).allowed is (port != 7002)


@pytest.mark.parametrize(("protocols", "expected"), [(DENY["protocols"], False), (None, True)])
@pytest.mark.parametrize(
    ("source", "group"),
    [("10.1.0.1", "239.1.1.1"), ("10.1.0.1", "255.255.255.255"), ("fd00::1", "ff15::1")],
)
def test_egress_deny_rule_with_a_named_port_closes_groups(source, group, protocols, expected):
    """Selectors match no group. But any member could have given the port that name."""
    enforcement, pod = Enforcement(), Pod(PodKey("shop", "p"), addresses=(Prefix.parse(source),))
    rule = {"action": "Deny", "to": [ALL], "protocols": protocols}
    spec = SPEC | {"ingress": [], "egress": [rule]}
    enforcement.put_namespace(Namespace("shop"))
    enforcement.put_policy(parse_cluster_policy({"metadata": {"name": "a"}, "spec": spec}).policy)
    enforcement.put_pod(pod)
    enforcement.admit(pod.key, pod.addresses)
    enforcement.take_change()

    flow = as_flow(source, group, "UDP", 7001)

    assert passes(enforcement.table(), flow) is decide(enforcement.world, flow).allowed is expected
