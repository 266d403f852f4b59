"""Answers Router.Inspect."""

from __future__ import annotations

import asyncio

from weave.router.v1 import router_pb2 as pb
from weave_model.attachment import AttachmentKey
from weave_model.errors import Absent
from weave_model.prefix import Prefix
from weave_router.core.attach.view import Hop, Listener, View
from weave_router.core.errors import NoEntry
from weave_router.core.gateways import networks_behind
from weave_router.kernel.pods import views
from weave_router.node.node import Node
from weave_runtime.rpc.messages import write_address


async def inspect(
    node: Node, key: AttachmentKey, destination: Prefix, *, is_bound: bool
) -> pb.InspectResponse:
    """See the proto. Raises Absent, NoEntry, KernelRefused."""
    record = node.attachments.get(key)
    if record is None:
        raise Absent(f"{key} is not attached")
    if record.identity is None:
        # The path may lead to another namespace, even to that of the node.
        raise NoEntry(f"the sandbox of {key} is not identified yet")
    # A packet with a chosen source stands for an answer, which takes no gateway.
    mark = 0 if is_bound else max((f.mark(record, destination) for f in node.features), default=0)
    view = await asyncio.to_thread(views.look, record, destination, is_bound=is_bound, mark=mark)
    answer = write(view)
    answer.refused_gateway = _refused_gateway(node, answer.second.interface, destination)
    return answer


def _refused_gateway(node: Node, link: str, address: Prefix) -> str:
    """The pod at a link, if the guard drops its packets from this address."""
    for pod in (record.attachment for record in node.attachments if record.link == link):
        allowed = *pod.addresses, *networks_behind(pod.workload, node.settings.gateway_pods)
        if not any(network.contains(address) for network in allowed):
            named = pod.workload
            return f"{named.namespace}/{named.name}" if named.namespace else str(pod.key)
    return ""


def write(view: View) -> pb.InspectResponse:
    """The view as a message."""
    return pb.InspectResponse(
        first=_hop(view.first),
        second=_hop(view.second),
        answer=_hop(view.answer),
        listeners=map(_listener, view.listeners),
        incomplete=view.is_cut,
        chains=view.chains,
        tracked_connections=view.tracked,
        tracking_limit=view.tracking_limit,
    )


def _hop(hop: Hop) -> pb.InspectResponse.Hop:
    return pb.InspectResponse.Hop(
        interface=hop.interface,
        gateway=write_address(hop.gateway) if hop.gateway else "",
        source=write_address(hop.source) if hop.source else "",
        refusal=hop.refusal,
        mac=hop.mac.hex(":"),
    )


def _listener(listener: Listener) -> pb.InspectResponse.Listener:
    return pb.InspectResponse.Listener(
        protocol=listener.protocol,
        address=write_address(listener.address),
        port=listener.port,
        only_ipv6=listener.only_ipv6,
        waiting=listener.waiting,
        backlog=listener.backlog,
    )
