"""Finds the foreign rule that silences the tunnel between the nodes of two pods."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from weave.router.v1 import router_pb2 as pb
from weave_cli.diagnosis.states import SPARE_PORT
from weave_cli.diagnosis.verify.beliefs import bare
from weave_cli.diagnosis.why import connection, far
from weave_cli.diagnosis.why.facts import Case, Drop, Path, addresses_of, nickname, path_to
from weave_cli.diagnosis.why.steps import Step, stops
from weave_client import Node, ServiceError, errors_of

# A router waits up to 15 s for its turn, and listens for up to 6 s.
_ANSWER_S = 25.0
_USUAL_PORTS = range(SPARE_PORT + 1, SPARE_PORT + 4)
# WireGuard hands its datagrams to a TCP path there.
_LOOPBACK = "127.0.0.1"
_MOST_RELAYS = 3


def is_silent(case: Case) -> bool:
    """Whether the probes of a router, or the traced packets, are lost between the nodes."""
    if case.remote is None or case.is_proven:
        return False
    paths = path_to(case.answers, case.remote.peer), case.path_back
    silent = pb.PATH_STATE_FAILED, pb.PATH_STATE_PENDING
    return any(path and path.state in silent for path in paths) or connection.is_lost_between(case)


def drops(node: Node, case: Case) -> tuple[Drop, ...]:
    """Lets both nodes trace the tunnel at the same time. The likeliest cause comes first."""
    assert case.remote is not None
    peer, gossip = case.remote.peer, case.answers.gossip
    with ThreadPoolExecutor(1) as pool:
        own = pool.submit(_trace, node, _request(case, peer, path_to(case.answers, peer)))
        there = pb.TraceTunnelResponse()
        if gossip and not case.is_far_router_down:
            there = far.trace_tunnel(
                node, peer, _request(case, gossip.name, case.path_back), _ANSWER_S
            )
    here, name = own.result(), nickname(case.answers, peer)
    found = (
        Drop("this node", "outgoing", here.outgoing),
        Drop(name, "incoming", there.incoming),
        Drop(name, "outgoing", there.outgoing),
        Drop("this node", "incoming", here.incoming),
    )
    seen = (drop for drop in found if drop.packet.end)
    return tuple(sorted(seen, key=lambda drop: drop.packet.port not in _USUAL_PORTS))


def steps(case: Case) -> Iterator[Step]:
    """One for each node and direction."""
    for drop in case.drops:
        fault = connection.fault(drop.packet, drop.node, f"an {drop.direction} tunnel packet")
        if fault is None:
            continue
        advice = fault.advice
        if drop.packet.port not in _USUAL_PORTS:
            usual = f"{_USUAL_PORTS[0]}-{_USUAL_PORTS[-1]}"
            advice += f". It closes only the fallback: also open UDP {usual} between the nodes"
        yield stops("tunnel", fault.text, advice)


def _trace(node: Node, request: pb.TraceTunnelRequest) -> pb.TraceTunnelResponse:
    try:
        with errors_of("router"):
            return node.router.TraceTunnel(request, timeout=_ANSWER_S)
    except ServiceError:
        return pb.TraceTunnelResponse()


def _request(case: Case, peer: str, path: Path | None) -> pb.TraceTunnelRequest:
    """The addresses that the packets of a path to this peer can have."""
    path = path or Path()
    gossip = case.answers.gossip
    hops = {peer, *_relays(case, path)}
    known = (each for each in (gossip.peers if gossip else ()) if each.name in hops)
    addresses = {bare(address) for each in known for address in addresses_of(each)}
    addresses |= {path.underlay_address, path.endpoint_address, path.vtep, _LOOPBACK}
    return pb.TraceTunnelRequest(addresses=sorted(addresses - {""}))


def _relays(case: Case, path: Path) -> Sequence[str]:
    """A failed path names no relay, although one may have carried it until the rule came."""
    gossip = case.answers.gossip
    if (
        path.via
        or path.state == pb.PATH_STATE_ESTABLISHED
        or case.is_far_router_down
        or gossip is None
    ):
        return [path.via]
    ends = {gossip.name, *(end.peer for end in case.ends)}
    return [p.name for p in gossip.peers if p.reachable and p.name not in ends][:_MOST_RELAYS]
