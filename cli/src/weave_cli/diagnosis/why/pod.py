"""The steps inside a pod of this node, and between the pod and the node."""

from __future__ import annotations

from collections.abc import Iterator

from weave.router.v1 import router_pb2 as pb
from weave_cli.diagnosis.why import remedies
from weave_cli.diagnosis.why.facts import Case, End, Item, Place, Sandbox, path_to
from weave_cli.diagnosis.why.steps import Step, passes, stops, unclear
from weave_model.prefix import Family

# Settings of the node, and of the node's end of the pod's link.
_FORWARDING = {
    Family.IPV4: ("net.ipv4.ip_forward", "net.ipv4.conf.{}.forwarding"),
    Family.IPV6: ("net.ipv6.conf.all.forwarding", "net.ipv6.conf.{}.forwarding"),
}


def steps(case: Case, sandbox: Sandbox, other: End) -> Iterator[Step]:
    """Whether packets leave the pod, and reach the node's way to the other end."""
    pod, item = sandbox.end, sandbox.end.item
    assert item is not None
    part = _part(case, sandbox)
    if not item.sandbox_exists:
        yield stops(
            part,
            f"the sandbox of {pod} is gone, but the address is still in use",
            "`weave ipam check --repair` frees such addresses",
        )
        return
    if item.state == pb.ATTACHMENT_STATE_PREPARED:
        yield stops(
            part,
            f"the node drops all packets of {pod}, because its ADD has not finished",
            "Look at the Events of the pod and at the log of cni-shim",
        )
        return
    if lost := _about(sandbox):
        # Later ones usually follow from the first.
        yield stops(part, _lost(case, pod, lost[0]), _remedy(case, pod, lost[0]))
    elif sandbox.view is None:
        yield unclear(part, f"the router cannot look into the sandbox: {sandbox.problem}")
    elif other.address == pod.address:
        yield passes(part, f"{pod} reaches itself without the node")
    elif not sandbox.view.HasField("first"):
        yield from _on_host(case, pod, sandbox.view, other)
        text = f"the command may not enter {pod}, and sees no sockets or firewall rules"
        yield unclear(part, text, "With the rights of root on the node it does: see docs/why.md")
    else:
        dialled = case.translation.end if case.translation and part == "source" else other
        found = _in_pod(case, sandbox, sandbox.view, dialled)
        found = found or _on_host(case, pod, sandbox.view, other)
        yield from found or [passes(part, _way(item, sandbox.view, other))]


def _part(case: Case, sandbox: Sandbox) -> str:
    return "source" if sandbox is case.source_sandbox else "target"


def _about(sandbox: Sandbox) -> list[pb.CheckResponse.Difference]:
    """The differences that matter for this connection. Check also returns those of objects that all
    pods of the node share."""
    item, pod = sandbox.end.item, sandbox.end
    assert item is not None
    words = {item.attachment.key.interface, item.host_interface, pod.bare, str(pod.address)}
    for switch in _FORWARDING[pod.address.family]:
        words.add(switch.format(item.host_interface))
    found = [
        difference
        for difference in sandbox.differences
        if words & set(difference.expected.split())
        # The kernel itself has said where packets go.
        and (difference.kind not in ("route", "neighbour") or sandbox.view is None)
    ]
    # A setting of the whole node also changes those of its devices.
    return sorted(found, key=lambda difference: item.host_interface in difference.expected)


def _lost(case: Case, pod: End, difference: pb.CheckResponse.Difference) -> str:
    expected, found, node = difference.expected, difference.found, case.node_of(pod)
    match difference.kind:
        case "link" if expected.endswith(" up"):
            return f"{expected.removesuffix(' up')} of {pod} is {found}"
        case "address":
            return f"the interface of {pod} has lost the address {expected.partition('/')[0]}"
        case "binding":
            return f"{node} drops packets of {pod} as forged: {expected} is {found}"
        case "sysctl":
            return f"{node} does not forward packets of {pod}: {found.replace(' was ', ' is ')}"
        case _:
            return f"the connection of {pod} with its node is incomplete: {expected}: {found}"


def _remedy(case: Case, pod: End, difference: pb.CheckResponse.Difference) -> str:
    assert pod.item is not None
    words = difference.expected.split()
    if difference.kind == "sysctl":
        return remedies.of_forwarding(case, pod, words[-1])
    is_on_host = pod.item.host_interface in words or difference.kind in ("binding", "table")
    # The routes of a pod have no such word.
    if is_on_host or words[0] == "route":
        return remedies.of_node(case, pod)
    return remedies.of_pod(case, pod)


def _in_pod(case: Case, sandbox: Sandbox, view: pb.InspectResponse, other: End) -> list[Step]:
    pod, item = sandbox.end, sandbox.end.item
    assert item is not None
    part, interface = _part(case, sandbox), item.attachment.key.interface
    first = view.first
    if first.refusal:
        advice = remedies.of_refusal_in_pod(case, pod, first.refusal)
        return [stops(part, f"{pod} cannot send to {other}: {first.refusal}", advice)]
    if first.interface != interface:
        text = (
            f"packets from {pod} to {other} leave the pod through {first.interface}, "
            f"not {interface}"
        )
        is_service = part == "source" and case.destination.place is not Place.OUTSIDE
        if other.place is Place.OUTSIDE and not is_service:
            return [unclear(part, text)]
        return [stops(part, text, "Correct the routes in the pod")]
    if first.source and f"{first.source}/{pod.address.length}" not in item.attachment.addresses:
        text = f"programs of {pod} send from {first.source}, which the node does not accept"
        return [stops(part, text, f"Correct the source address of the route to {other.bare}")]
    if not first.gateway:
        text = f"{pod} expects {other} on its own link, so packets do not go to the gateway"
        advice = f"Remove the route that `ip route get {other.bare}` shows in the pod"
        return [stops(part, text, f"{advice}, or correct the prefix length of its address")]
    # A pod without an entry asks, and the gateway answers.
    if first.mac and first.mac != case.gateway_mac:
        text = f"{pod} has the wrong hardware address {first.mac} for its gateway {first.gateway}"
        advice = f"Run `ip neigh del {first.gateway} dev {interface}` in the pod"
        return [stops(part, text, advice)]
    return []


def _on_host(case: Case, pod: End, view: pb.InspectResponse, other: End) -> list[Step]:
    hop, answer = view.second, view.answer
    there, node = f"packets from {pod} to {other}", case.node_of(pod)
    assert pod.item is not None
    far = pod if pod.place is Place.REMOTE_POD else other
    if view.refused_gateway and other.place is Place.OUTSIDE:
        text = (
            f"{other} is behind the pod {view.refused_gateway}, and the source guard of weave-net"
            f" on {node} drops its packets as spoofed"
        )
        return [stops("guard", text, "An administrator can allow its network with `gatewayPods`")]
    path = case.path_back if far is pod else path_to(case.answers, far.peer)
    if path is not None and path.transport == pb.TRANSPORT_BLOCKED:
        # The router itself holds these packets back. The step about the path says why.
        return [unclear("routes", f"the router of {node} has no route for {there}")]
    if view.HasField("egress") and not view.egress.gateway.HasField("peer"):
        # The router refuses these packets on purpose. The step about egress says why.
        return []
    if hop.refusal:
        advice = remedies.of_refusal(case, hop.refusal, pod)
        return [stops("routes", f"{node} does not forward {there}: {hop.refusal}", advice)]
    if far.place is Place.POD:
        assert other.item is not None
        is_right = hop.interface == other.item.host_interface
        if is_right and hop.mac and other.item.attachment.mac not in ("", hop.mac):
            text = f"{node} sends packets for {other} to the hardware address {hop.mac}"
            advice = f"The pod has {other.item.attachment.mac}, so the neighbour entry is wrong"
            return [stops("routes", text, f"{advice}. {remedies.of_node(case, other)}")]
    elif far.place is Place.REMOTE_POD and other.place in (Place.POD, Place.REMOTE_POD):
        # On a direct path, IPv6 takes the tunnel.
        is_right = not (path and path.device) or hop.interface in (path.device, path.tunnel_device)
    else:
        is_right = True
    back = f"packets from {other} that arrive through {hop.interface}"
    if is_right and answer.refusal:
        advice = remedies.of_refusal(case, answer.refusal, pod)
        return [stops("routes", f"{node} does not accept {back}: {answer.refusal}", advice)]
    if is_right and answer.interface not in ("", pod.item.host_interface):
        text = f"a route or rule of {node} leads {back} to {answer.interface}, not to {pod}"
        return [stops("routes", text, remedies.of_wrong_route(case, pod, pod))]
    if is_right:
        return []
    text = f"a route or rule of {node} leads {there} to {hop.interface}"
    return [stops("routes", text, remedies.of_wrong_route(case, other, pod))]


def _way(item: Item, view: pb.InspectResponse, other: End) -> str:
    interface = item.attachment.key.interface
    if other.place is Place.NODE or view.second.interface in ("", "lo"):
        return f"{interface} is complete"
    device, there = view.second.interface, "the outside" if other.is_example else other.bare
    return f"{interface} is complete, and packets to {there} leave through {device}"
