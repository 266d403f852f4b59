"""What `weave why` advises fits the cause, and the node that has it."""

from dataclasses import replace

import pytest

from cli.tests.why_node import GATEWAY_MAC, REMOTE, WEB, item, view
from weave.npc.v1.npc_pb2 import ExplainResponse
from weave.router.v1 import router_pb2 as pb
from weave_cli.diagnosis.verify.seen import Hop
from weave_cli.diagnosis.why import offline, pod, way
from weave_cli.diagnosis.why.facts import Case, End, Place, Sandbox
from weave_cli.sources.answers import Answers
from weave_client.testing.answers import N2, gossip_status, router_status
from weave_model.prefix import Prefix

START = "Start the router of this node"
OF_N2 = End(Place.REMOTE_POD, Prefix.parse(REMOTE), peer=N2)


def case_of(address=WEB, **facts):
    web = End(Place.POD, Prefix.parse(address), "shop/web", item=item("web", address))
    answers = Answers(gossip_status(), router=router_status())
    answers.router.paths[0].device = "vxlan-6784"
    return Case(answers, web, OF_N2, gateway_mac=GATEWAY_MAC, **facts)


def advice(steps):
    return next(each.advice for each in steps if each.is_blocking)


def for_pod(case, *lost, seen=None):
    differences = [pb.CheckResponse.Difference(kind=k, expected=e, found=f) for k, e, f in lost]
    sandbox = Sandbox(case.source, differences, seen or view("vxlan-6784"))
    return advice(pod.steps(case, sandbox, case.destination))


@pytest.mark.parametrize("is_offline", [True, False])
@pytest.mark.parametrize(
    ("address", "name"),
    [
        (WEB, "net.ipv4.ip_forward"),
        (WEB, "net.ipv4.conf.veth-web.forwarding"),
        ("fd00::2", "net.ipv6.conf.all.forwarding"),
    ],
)
def test_forwarding_is_turned_on_again(address, name, is_offline):
    told = for_pod(case_of(address, is_offline=is_offline), ("sysctl", f"sysctl {name}", "0"))

    assert f"`sysctl -w {name}=1` on this node" in told


@pytest.mark.parametrize(
    "lost",
    [
        ("link", "interface veth-web on the host", "down"),
        ("link", "link veth-web", "link veth-web was wrong (up False instead of True)"),
        ("binding", f"veth-web . {WEB} in set bindings4", "missing"),
    ],
)
def test_what_the_node_lost_costs_no_pod(lost):
    there = case_of(is_offline=True)
    there = replace(there, source=replace(there.source, place=Place.REMOTE_POD, peer=N2))

    assert for_pod(case_of(is_offline=True), lost).startswith(START)
    assert "`weave status` on this node" in for_pod(case_of(), lost)
    assert "`weave status` on n2" in for_pod(there, lost)


def test_only_a_pod_is_deleted_for_a_lost_address():
    lost, container = ("address", f"{WEB}/32", "missing"), case_of()
    container.source.item.attachment.workload.namespace = ""

    assert "delete the pod" in for_pod(case_of(), lost)
    assert for_pod(case_of(is_offline=True), lost).startswith(START)
    assert "restart the container" in for_pod(container, lost)


@pytest.mark.parametrize(
    ("hop", "field", "value", "words"),
    [
        ("first", "refusal", "there is no route", START),
        (
            "first",
            "refusal",
            "a route prohibits the packet",
            "Remove that route or rule in the pod",
        ),
        ("first", "mac", "02:00:00:00:00:09", "`ip neigh del 169.254.1.1 dev eth0`"),
        ("second", "refusal", "there is no route", START),
        ("second", "refusal", "a route prohibits the packet", "`ip rule`"),
        ("answer", "refusal", "the reverse path filter (rp_filter) drops it", "rp_filter to 2"),
        # It may be the default route, which must stay.
        ("second", "interface", "eth0", "If it is the default route, one of weave-net is missing"),
    ],
)
def test_lost_and_foreign_routes_differ(hop, field, value, words):
    seen = view("vxlan-6784")
    setattr(getattr(seen, hop), field, value)

    told = for_pod(case_of(is_offline=True), seen=seen)

    assert words in told
    assert "weave status" not in told


@pytest.mark.parametrize(
    ("refusal", "words"), [("network is unreachable", START), ("a blackhole route", "`ip rule`")]
)
def test_path_without_a_router_has_a_remedy(refusal, words):
    assert words in offline.path(case_of(is_offline=True), Hop(refusal=refusal)).advice


@pytest.mark.parametrize(
    ("denial", "words"),
    [
        ("DENIAL_DENY_RULE", "Change that rule"),
        ("DENIAL_UNKNOWN_POD", "try again"),
        ("DENIAL_NO_RULE", "Add a policy"),
    ],
)
def test_deny_rule_is_not_mended_by_another_policy(denial, words):
    policies = ExplainResponse(directions=[{"name": "ingress", "denial": denial}])

    assert words in advice(way.policies(case_of(policies=policies)))


@pytest.mark.parametrize(
    ("cause", "words"),
    [
        (pb.PATH_CAUSE_NO_ANSWER, "Open UDP"),
        (pb.PATH_CAUSE_NO_ADDRESS, "an address of the same family"),
        (pb.PATH_CAUSE_TOO_NARROW, "Raise the MTU"),
        (pb.PATH_CAUSE_NEEDS_ENCRYPTION, "weave encryption status"),
        (pb.PATH_CAUSE_PROBES_REFUSED, "Change the firewall of this node"),
        (pb.PATH_CAUSE_REFUSED_HERE, "Change the firewall of this node"),
    ],
)
def test_ports_are_opened_only_for_a_silent_tunnel(cause, words):
    case = case_of()
    path = case.answers.router.paths[0]
    path.state, path.cause = pb.PATH_STATE_FAILED, cause

    assert words in advice(way.path(case))


@pytest.mark.parametrize(
    ("address", "words"), [(WEB, "fragmentation needed"), ("fd00::2", "packet too big")]
)
def test_black_hole_names_the_message_of_its_family(address, words):
    assert words in advice(way.size(case_of(address, lost_size=1400)))


@pytest.mark.parametrize(
    ("off", "words"),
    [("turned off by WEAVE_MULTICAST", "Turn it on"), ("it needs `dup` of nftables", "NFT_DUP")],
)
def test_multicast_that_is_off_has_a_remedy(pods, weave, off, words):
    pods.answers["router", "ListGroups"] = pb.ListGroupsResponse(off=off)

    assert words in weave("why", "shop/web", "239.1.1.1", "80").out.splitlines()[-1]
