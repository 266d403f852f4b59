"""Begins a connection at the source, and lets the kernels trace its packets."""

from __future__ import annotations

import random
import time
from dataclasses import replace

from weave.router.v1 import inspection_pb2
from weave.router.v1 import router_pb2 as pb
from weave_cli.console.failure import Unusable
from weave_cli.diagnosis.why import far, masquerade
from weave_cli.diagnosis.why.facts import Case, Place, Trace, Trial
from weave_client import Node, ServiceError, errors_of

# The router waits for its turn and for the answer.
_ANSWER_S = 8.0
# The other router traces for three seconds, and the first packet is at most 1.5 s old at the end.
_SEEN_S = 4.0
# Programs get other ports, unless the pod has changed net.ipv4.ip_local_port_range.
_SOURCE_PORTS = range(61000, 65536)
_PING = "ICMP"
# Of large packets. Any network loses some packets.
_TRIES = 3
Response = pb.TraceConnectionResponse
_TRIALS = {Response.REPLY_ACCEPTED: Trial.ACCEPTED, Response.REPLY_REFUSED: Trial.REFUSED}


def attempt(node: Node, case: Case) -> Trace | None:
    """Begins a connection at the source. None: it would say nothing."""
    if not _is_possible(case):
        return None
    request = _request(case)
    # An empty datagram does not tell a program that it is only a test.
    request.withheld = case.protocol == "UDP"
    trace = _past_proxy(node, case, request)
    # Only a connection shows which source the policies behind a Service see.
    shows_source = case.denied == {"ingress"} and masquerade.is_possible(case)
    # A failure adds nothing to the decision of a policy.
    return trace if trace.is_proof or shows_source or not case.denied else None


def from_node(node: Node, case: Case) -> Trial:
    """Connects from this node to the destination."""
    address, port = case.destination.bare, case.port
    trace = _connect(node, pb.TraceConnectionRequest(address=address, protocol="TCP", port=port))
    return Trial.NONE if trace.problem else _TRIALS.get(trace.response.reply, Trial.SILENT)


def lost_size(node: Node, case: Case) -> int:
    """The size of packets that get lost without an error, although small ones arrive. 0: none."""
    # As large as programs of the pod send.
    item, router = case.source.item, case.answers.router
    size = (item.attachment.mtu if item else 0) or (router.mtu if router else 0)
    if case.source.place is not Place.POD or not size:
        return 0
    request = _request(case)
    request.address, request.protocol, request.port = case.destination.bare, _PING, 0
    accepted, silent = Response.REPLY_ACCEPTED, Response.REPLY_SILENT
    # Some hosts answer no pings at all.
    if case.protocol and _connect(node, request).response.reply != accepted:
        return 0
    request.size = size
    is_lost = all(_connect(node, request).response.reply == silent for _ in range(_TRIES))
    return size if is_lost else 0


def follow(node: Node, case: Case) -> Trace:
    """Begins the connection at the source. The node of the destination traces it, too. Raises
    Unusable."""
    source, destination = case.source, case.destination
    if not _is_possible(case):
        raise Unusable("--live needs a pod of this node or the node itself, and an address or pod")
    ports = inspection_pb2.TracedPorts(
        protocol=case.protocol or _PING,
        source_port=random.Random().choice(_SOURCE_PORTS),
        port=case.port,
    )
    request = _request(case, ports.source_port)
    is_between_nodes = source.place is Place.POD and destination.place is Place.REMOTE_POD
    if not is_between_nodes or case.is_far_router_down:
        return _past_proxy(node, case, request)
    with far.watch(node, destination, source, ports) as result:
        began = time.monotonic()
        trace = _past_proxy(node, case, request)
        # If this router had to wait, the other trace may have ended before the connection began.
        is_seen = time.monotonic() - began < _SEEN_S
        return replace(trace, far=result() if is_seen else None)


def _is_possible(case: Case) -> bool:
    return case.source.place in (Place.POD, Place.NODE) and not case.destination.is_example


def _request(case: Case, source_port: int = 0) -> pb.TraceConnectionRequest:
    asked, item = case.translation, case.source.item
    return pb.TraceConnectionRequest(
        key=item.attachment.key if item else None,
        address=asked.end.bare if asked else case.destination.bare,
        protocol=case.protocol or _PING,
        port=asked.port if asked else case.port,
        source_port=source_port,
    )


def _past_proxy(node: Node, case: Case, request: pb.TraceConnectionRequest) -> Trace:
    """Connects. If the answer has not passed the node, it connects again without a proxy."""
    first = _connect(node, request)
    view, item = case.source_sandbox and case.source_sandbox.view, case.source.item
    if not (first.is_accepted and item) or first.response.sent.end:
        return first
    own = item.attachment.key.interface
    request.interface = (view.first.interface if view else "") or own
    if request.address == case.source.bare:
        return replace(first, avoids_node=True)
    second, avoids_node = _connect(node, request), request.interface != own
    has_proxy = not (avoids_node and second.is_accepted)
    return replace(second, has_proxy=has_proxy, avoids_node=avoids_node)


def _connect(node: Node, request: pb.TraceConnectionRequest) -> Trace:
    try:
        with errors_of("router"):
            return Trace(node.router.TraceConnection(request, timeout=_ANSWER_S))
    except ServiceError as failure:
        return Trace(problem=str(failure))
