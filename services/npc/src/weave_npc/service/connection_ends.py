"""Reads the ends of a connection from text, and answers as text."""

from __future__ import annotations

from dataclasses import dataclass, replace

from weave_model.domain import as_domain
from weave_model.errors import Absent, Invalid
from weave_model.groups import is_group
from weave_model.prefix import Family, Prefix, parse_address
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts import explain
from weave_npc.core.verdicts.verdict import Flow, Reason, decide
from weave_policy.facts import Pod, PodKey, Protocol

OUTSIDE = "outside"
# RFC 5737 and RFC 3849: no host has these.
_OUTSIDE = {Family.IPV4: Prefix.parse("198.51.100.1"), Family.IPV6: Prefix.parse("2001:db8::1")}


@dataclass(frozen=True, slots=True)
class Answer:
    """One direction of a connection."""

    direction: str
    allowed: bool
    text: str
    nearest: str
    reason: Reason
    # The one whose rule decides. Empty: no rule does.
    policy: str


def read_flow(world: World, source: str, destination: str, protocol: str, port: int) -> Flow:
    """The connection that is meant. Raises Invalid and Absent with the text at fault."""
    ends = [addresses_of(world, each) for each in (source, destination)]
    traffic = read_traffic(protocol, port)
    for family in Family:
        if family in ends[0] and family in ends[1]:
            return Flow(ends[0][family], ends[1][family], *traffic)
    raise Invalid(f"{source} and {destination} have no address family in common")


def is_domain(world: World, text: str) -> bool:
    """Whether a destination is a domain name. The name of a node can look like one."""
    return text not in world.nodes and bool(as_domain(text))


def read_traffic(protocol: str, port: int) -> tuple[Protocol | None, int]:
    """Raises Invalid."""
    if protocol.upper() not in ("", *Protocol):
        raise Invalid(f"{protocol!r} is not a protocol: use TCP, UDP, SCTP, or none for ICMP")
    if port and not protocol:
        protocol = Protocol.TCP
    if not 0 <= port <= 0xFFFF:
        raise Invalid(f"{port} is not a port")
    return Protocol(protocol.upper()) if protocol else None, port


def answers(world: World, flow: Flow) -> list[Answer]:
    """The answer of each end."""
    flow = replace(flow, source=_sent_from(world, flow.source))
    found = []
    for judgement in decide(world, flow).judgements:
        near = explain.nearest(world, flow, judgement)
        texts = explain.judgement_text(judgement), str(near or "")
        policy = str(judgement.policies[0]) if judgement.rule else ""
        found.append(
            Answer(judgement.direction, judgement.allowed, *texts, judgement.reason, policy)
        )
    return found


def may_be_service(world: World, flow: Flow) -> bool:
    """Whether a node might translate the destination, so that policies judge another one."""
    address = flow.destination
    is_pod = world.pods_at(address) or world.pod_space.contains(address)
    is_named = address in _OUTSIDE.values() or is_group(address) or explain.looked_up(world, flow)
    return bool(world.policies and flow.protocol) and not (is_pod or is_named)


def _sent_from(world: World, address: Prefix) -> Prefix:
    """The source that pods see. The router masquerades each address of a node."""
    nodes = (node for node in world.nodes.values() if node.has(address))
    overlay = (each for node in nodes for each in node.overlay if each.family is address.family)
    return next(overlay, address)


def addresses_of(world: World, text: str) -> dict[Family, Prefix]:
    """The addresses of an end by family. Raises Invalid and Absent."""
    if text == OUTSIDE:
        return _OUTSIDE
    namespace, slash, name = text.partition("/")
    if slash:
        pod = _pod_named(world, PodKey(namespace, name))
        if pod is None:
            raise Absent(f"there is no running pod {text} with a network of its own")
        if not pod.addresses:
            raise Absent(f"pod {text} has no address yet")
        return {address.family: address for address in reversed(pod.addresses)}
    try:
        address = Prefix.host(*parse_address(text))
    except ValueError:
        if node := world.nodes.get(text):
            return {each.family: each for each in reversed((*node.addresses, *node.overlay))}
        others = f"an address nor {OUTSIDE!r}"
        if "." in text and ":" not in text:
            others += ". Only the destination can be a domain name, which has no '*'"
        raise Invalid(f"{text!r} is neither namespace/pod nor {others}") from None
    return {address.family: address}


def _pod_named(world: World, key: PodKey) -> Pod | None:
    """The pod; one of another node can be known by the peer that published it."""
    found = (pod for each, pod in world.pods.items() if each[:2] == key[:2])
    return world.pods.get(key) or next(found, None)
