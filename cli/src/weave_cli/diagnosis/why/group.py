"""The way of a datagram to a multicast group, as far as this node knows it."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from weave.npc.v1 import npc_pb2
from weave.router.v1 import router_pb2 as pb
from weave_cli.console.failure import Unusable
from weave_cli.diagnosis.why import reading, remedies, way
from weave_cli.diagnosis.why.ends import Ends, pair
from weave_cli.diagnosis.why.facts import Case, End, Item, Place, nickname
from weave_cli.diagnosis.why.steps import Result, Step, passes, stops, unclear
from weave_cli.policies import traffic
from weave_cli.sources.answers import ask
from weave_client import ANSWER_TIMEOUT_S, Node, errors_of
from weave_model import groups
from weave_model.prefix import Prefix


def is_group(word: str) -> bool:
    """Whether the user means a group."""
    try:
        return groups.is_group(Prefix.parse(word))
    except ValueError:
        return False


def read(node: Node) -> tuple[pb.ListGroupsResponse, list[Item]]:
    """The groups and the pods of a node. Raises ServiceError."""
    with errors_of("router"):
        listed = node.router.ListGroups(pb.ListGroupsRequest(), timeout=ANSWER_TIMEOUT_S)
        pods = node.router.ListAttachments(pb.ListAttachmentsRequest(), timeout=ANSWER_TIMEOUT_S)
    return listed, list(pods.items)


def examine(node: Node, source: str, group: str, port: str) -> tuple[Case, list[Step]]:
    """The question and its steps. Raises Unusable and ServiceError."""
    protocol, number = traffic.parse(f"{port}/UDP" if port and "/" not in port else port)
    if protocol not in ("", "UDP"):
        raise Unusable(f"{protocol} cannot go to the group {group}: use UDP")
    listed, items = read(node)
    answers = ask(node, "gossip", "ipam", "router", "cni")
    ends = Ends(answers, items)
    known = ends.addresses(source) or reading.on_other_nodes(node, answers, source)
    sender, address = pair([known, [Prefix.parse(group)]], [source, group])
    case = Case(answers, ends.find(sender), End(Place.OUTSIDE, address), protocol, number)
    return case, list(_obstacles(case, listed)) or list(_copies(node, case, listed, ends))


def _obstacles(case: Case, listed: pb.ListGroupsResponse) -> Iterator[Step]:
    if listed.off:
        advice = (
            "Turn it on with the chart value multicast.enabled, or with that variable"
            if listed.off.startswith("turned off")
            else "Use a kernel with NFT_DUP_IPV4 and NFT_DUP_IPV6, and keep that NFLOG group free"
        )
        yield stops("node", f"this node carries no multicast: {listed.off}", advice)
    if case.source.place not in (Place.POD, Place.REMOTE_POD):
        yield stops("source", f"{case.source} is not a pod, and only pods can send to groups")
    if not groups.is_carried(case.destination.address):
        yield stops("group", "this IPv6 group does not leave a pod", "Use one like ff02::114")
    for problem in case.answers.router.problems if case.answers.router else ():
        if problem.stops_pods or problem.kind == "multicast":
            page = "troubleshooting" if problem.stops_pods else "multicast"
            yield stops("node", problem.text, f"docs/{page}.md explains it")


def _copies(node: Node, case: Case, listed: pb.ListGroupsResponse, ends: Ends) -> Iterator[Step]:
    source, group = case.source, case.destination
    found = [each for each in listed.groups if each.address == group.bare]
    members = [ends.find(Prefix.parse(a)) for f in found for a in f.members if a != source.bare]
    is_local = source.place is Place.POD
    peers = [peer for each in found for peer in each.peers if is_local]
    yield from _policies(node, case, None)
    if listed.refused:
        yield unclear("group", "some memberships are past a limit", "See the router's log")
    if not listed.address and group.address in groups.BROADCASTS:
        yield Step("group", Result.NOTE, "the first broadcast of a pod sets multicast up")
    elif not members and not peers:
        nobody = "no other pod" if is_local else "no pod of this node"
        yield stops("group", f"{nobody} has joined {group}", "See `weave status multicast`")
    for member in members:
        yield passes("group", f"{member} is a member")
        yield from _policies(node, case, member)
    yield from way.path(case)
    for peer in peers:
        yield from way.path(
            replace(case, destination=replace(group, place=Place.REMOTE_POD, peer=peer))
        )
        name = nickname(case.answers, peer)
        text = f"{name} has members, and only {name} knows them"
        yield Step("group", Result.ELSEWHERE, text, f"Run the same command on {name}")


def _policies(node: Node, case: Case, member: End | None) -> Iterator[Step]:
    """Those of a member, or else those of the sender."""
    if case.answers.npc is None:
        problem = case.answers.problems.get("npc") or case.answers.problems.get("cni")
        yield from [unclear("policies", problem)] if problem and not member else ()
        return
    request = npc_pb2.ExplainRequest(
        source=case.source.bare,
        destination=case.destination.bare,
        member=member.bare if member else "",
        protocol=case.protocol,
        port=case.port,
    )
    with errors_of("npc"):
        answer = node.npc.Explain(request, timeout=ANSWER_TIMEOUT_S)
    advice = (
        "Allow the sender, and the port by number" if member else "Add an ipBlock for the group"
    )
    for each in answer.directions:
        if each.name == ("ingress" if member else "egress"):
            text = f"{member or case.source}: {each.text}"
            remedy = remedies.of_policy(each.denial, advice)
            yield passes("policies", text) if each.allowed else stops("policies", text, remedy)
