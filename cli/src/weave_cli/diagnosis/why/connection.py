"""Says where the packets of a traced connection end."""

from __future__ import annotations

import re
from collections.abc import Iterator

from weave.diagnosis.v1.diagnosis_pb2 import WhyResponse
from weave.router.v1 import inspection_pb2
from weave.router.v1 import router_pb2 as pb
from weave_cli.diagnosis.egress import name_of
from weave_cli.diagnosis.why import egress
from weave_cli.diagnosis.why.facts import Case, Place, Trace, nickname
from weave_cli.diagnosis.why.listener import receiving
from weave_cli.diagnosis.why.steps import Step, hidden, passes, stops, unclear

Packet = pb.TracedPacket
Response = pb.TraceConnectionResponse
PART = "connection"
_HERE = "this node"
_ROUTES = "Look at the routes of this node, and at firewalls on the way"
_FIREWALL = "Change the firewall that has this chain"
_OWN_CHAIN = re.compile(r"((inet|netdev) weave|inet weave-(npc|ports)|ip6? weave-groups) ")
_COMMENT = re.compile(r' comment "([^"]+)"$')
# It refuses the packets to an unused address.
_NO_POD = "inet weave no_pod"


def ends_there(case: Case) -> bool:
    """Whether a connection fails on the other node, which has not traced it yet."""
    trace = case.trace
    return (
        trace is not None
        and trace.far is None
        and not case.is_far_router_down
        and case.protocol != "UDP"
        and case.source.place is Place.POD
        and case.destination.place is Place.REMOTE_POD
        and not trace.is_proof
        and trace.response.sent.end == Packet.END_LEFT
        and not case.reached
    )


def is_lost_between(case: Case) -> bool:
    """Whether the packet or its answer left one node, and was not seen on the other."""
    trace = case.trace
    if trace is None or trace.response.sent.end != Packet.END_LEFT or trace.response.answer.end:
        return False
    if trace.far is None:
        return case.is_far_router_down and case.protocol != "UDP"
    return _is_lost_there(trace) or trace.far.answer.end == Packet.END_LEFT


def far_router(case: Case, symptom: str, part: str = PART) -> Step:
    """The verdict if nothing on this node explains a failure, and the other router is down."""
    assert case.remote is not None
    name = case.node_of(case.remote)
    advice = f"Start it, and read its log. `weave why` on {name} reads the kernel there without it"
    return stops(part, f"the router of {name} is down or does not answer, and {symptom}", advice)


def _packets(case: Case, trace: Trace) -> Iterator[tuple[str, Packet, str]]:
    """The first packet on each node, then the first answer."""
    there = nickname(case.answers, case.destination.peer)
    beyond = trace.far or inspection_pb2.InspectionAnswer()
    for node, packet, what in (
        (_HERE, trace.response.sent, "the packet"),
        (there, beyond.sent, "the packet"),
        (there, beyond.answer, "the answer"),
        (_HERE, trace.response.answer, "the answer"),
    ):
        if packet.end:
            yield node, packet, what


def traces(case: Case) -> Iterator[WhyResponse.Trace]:
    """Each chain that the packets have met."""
    for node, packet, what in _packets(case, case.trace) if case.trace else ():
        # Each rule that matches is an entry. The last one of a chain says how it ends.
        last = {chain.name: chain.verdict for chain in packet.chains}
        yield WhyResponse.Trace(
            title=f"{what} on {node}",
            chains=(WhyResponse.Trace.Chain(name=k, verdict=v) for k, v in last.items()),
            interface=packet.interface,
            source=packet.source,
        )


def steps(case: Case) -> Iterator[Step]:
    """Where the packets or their answers end."""
    trace = case.trace
    if trace is None:
        return
    if trace.has_proxy:
        text = f"a proxy in {case.source} takes its connections, and what it does is unknown"
        yield hidden(PART, text, "Look at the log of the proxy")
        if not (trace.response.sent.end or trace.problem):
            # Rules in the pod may let only the proxy out.
            return
    if trace.problem:
        yield unclear(PART, f"no connection could be tried: {trace.problem}")
        return
    if trace.is_accepted:
        sent = trace.response.sent
        target = f"port {sent.port} of {sent.destination}" if case.reached else case.target
        answers = "accepts a connection of" if case.protocol else "answers a ping of"
        text = f"{target} {answers} {case.source}{' without the proxy' * trace.has_proxy}"
        yield passes(PART, text)
        if _misses_tunnel(case):
            text = f"{case.destination} is behind NAT, but {_gone(trace.response.sent)}"
            yield unclear(PART, f"{text}: another machine with this address may have answered")
        return
    is_ping = not case.protocol and trace.response.sent.end == Packet.END_LEFT
    if is_ping and case.destination.place is Place.OUTSIDE:
        text = f"{case.destination} answers no ping. Services and many hosts never do"
        yield unclear(PART, text, "Name a port")
        return
    faults = (fault(packet, node, what) for node, packet, what in _packets(case, trace))
    yield (
        _elsewhere(case, trace.response) or next(filter(None, faults), None) or _reply(case, trace)
    )


def _elsewhere(case: Case, response: Response) -> Step | None:
    """A rule may send only this client to another destination. That of a Service may remember
    clients."""
    sent = response.sent
    is_stopped = sent.end in (Packet.END_DROPPED, Packet.END_LOST)
    has_no_pod = any(chain.name == _NO_POD for chain in sent.chains)
    if not case.reached or (is_stopped and not has_no_pod):
        return None
    answer = {
        Response.REPLY_REFUSED: "which refuses it",
        Response.REPLY_SILENT: "which does not answer",
    }.get(response.reply, "which is unreachable")
    there = f"port {sent.port} of {sent.destination}"
    text = f"a rule of this node sends the connection of {case.source} to {there}, {answer}"
    advice = f"Find out why: `weave why {case.source.bare} {sent.destination} {sent.port}`"
    return stops(PART, text, advice)


def fault(packet: Packet, node: str, what: str) -> Step | None:
    """What stops a traced packet on a node. None: nothing does."""
    last = packet.chains[-1] if packet.chains else Packet.Chain()
    match packet.end:
        case Packet.END_DROPPED:
            return _dropped(last, node, what)
        case Packet.END_UNROUTED:
            text = f"{node} does not route {what}: there is no route, or rp_filter drops it"
            return stops(PART, text, f"Look at `ip rule`, `ip route` and rp_filter on {node}")
        case Packet.END_LOST:
            text = f"{what} disappears on {node}, probably by a rule of iptables-legacy"
            return stops(PART, text, "Look at the output of `iptables-legacy-save`")
        case _:
            return None


def _dropped(chain: Packet.Chain, node: str, what: str) -> Step:
    text = f"chain {chain.name} of {node} drops {what}"
    reason = f" by the rule `{chain.rule}`" if chain.rule else ""
    if not _OWN_CHAIN.match(chain.name):
        return stops(PART, text + reason, _FIREWALL)
    if comment := _COMMENT.search(chain.rule):
        reason = f" on purpose: {comment[1]}"
    advice = f"This rule belongs to weave-net. If it should not match, run `weave verify` on {node}"
    return stops(PART, text + reason, advice)


def _reply(case: Case, trace: Trace) -> Step:
    """The end of a connection whose packets no rule stops."""
    there, sent = case.target, trace.response.sent
    match trace.response.reply:
        case Response.REPLY_NO_PORT:
            text = f"{case.source} has no free port for another connection to {there}"
            advice = "Close connections, or widen net.ipv4.ip_local_port_range there"
            return stops(PART, text, advice)
        case reply if not sent.end:
            return _unseen(case, sent, is_silent=reply == Response.REPLY_SILENT)
        case _ if _misses_tunnel(case):
            node = nickname(case.answers, case.destination.peer)
            text = f"{node} is behind NAT, and the tunnel does not carry its address: {_gone(sent)}"
            return stops(PART, text, "See `weave status` on both nodes")
        case Response.REPLY_REFUSED:
            refusal = _refusal(case, sent)
            return far_router(case, refusal.text) if case.is_far_router_down else refusal
        case Response.REPLY_SILENT if case.protocol != "UDP" or _is_lost_there(trace):
            return _silence(case, trace)
        case Response.REPLY_SILENT:
            return passes(PART, f"no rule of this node stops a packet from {case.source}")
        case _:
            text = f"{_gone(sent)}, but {there} is unreachable there"
            return _beyond(case, text)


def _unseen(case: Case, sent: Packet, *, is_silent: bool) -> Step:
    """The packet is lost before the first chain that the kernel traces."""
    view, item = case.source_sandbox and case.source_sandbox.view, case.source.item
    if view and item and view.first.interface != item.attachment.key.interface:
        text = f"packets to {case.destination} leave {case.source} through {view.first.interface}"
        return stops(PART, f"{text}, and get no answer", "Correct the routes in the pod")
    if not is_silent:
        text = f"{case.source} itself refuses the connection, so no packet leaves the pod"
        return stops(PART, text, "Look at the addresses, routes and firewall rules in the pod")
    text = f"no packet from {case.source} to {case.target} reaches this node"
    if sent.unseen_chains:
        return stops(PART, f"{text}: {_filtered(sent)}", _FIREWALL)
    filters = f", and at `tc filter show dev {sent.interface} ingress`" if sent.interface else ""
    return stops(PART, text, f"Look at the routes and firewall rules in the pod{filters}")


def _filtered(packet: Packet) -> str:
    return f"{packet.interface} has the chain {', '.join(packet.unseen_chains)}"


def _refusal(case: Case, sent: Packet) -> Step:
    there, sandbox = case.target, case.destination_sandbox
    if sent.end == Packet.END_ARRIVED:
        text = f"nothing listens on {there} for connections of pods"
        return stops(PART, text, "Start the program, or let it listen on all addresses")
    if sandbox and sandbox.view and receiving(case, sandbox):
        text = f"a program listens on {there}, but a rule in the pod refuses the connection"
        chains = ", ".join(sandbox.view.chains)
        advice = "It may send the connection to a proxy that does not run"
        return stops(PART, text, f"{advice}. The pod has the chains {chains}" if chains else advice)
    text = f"{there} refuses connections: nothing listens there, or a firewall refuses them"
    return stops(PART, text, "Look there")


def _silence(case: Case, trace: Trace) -> Step:
    there, sent = case.target, trace.response.sent
    if sent.end == Packet.END_ARRIVED:
        return stops(PART, f"the program on {there} does not answer", "Look at the program")
    if _is_lost_there(trace):
        node = nickname(case.answers, case.destination.peer)
        if sent.source not in ("", case.source.bare):
            text = f"a rule of this node changes the source of the packet to {sent.source}"
            return stops(
                PART, f"{text}, which {node} refuses", "Packets to pods need no masquerade"
            )
        text = f"the packet leaves this node through {sent.interface}, but does not reach {node}"
        return stops(PART, text, _between(case))
    if trace.far and is_lost_between(case):
        text = f"the answer leaves {case.node_of(case.destination)}, but does not reach this node"
        return stops(PART, text, _between(case))
    last = trace.far.sent if trace.far else sent
    if case.destination.place is Place.POD or trace.far:
        if last.unseen_chains:
            text = f"no answer comes back from {there}: {_filtered(last)}"
            return stops(PART, text, _FIREWALL)
        text = f"the packet enters {case.destination}, but no answer comes back"
        return stops(PART, text, "Look at the program and at firewall rules in the pod")
    return _beyond(case, f"{_gone(sent)}, but {there} does not answer")


def _beyond(case: Case, text: str) -> Step:
    if case.path_behind_nat(case.destination):
        node = nickname(case.answers, case.destination.peer)
        return stops(PART, text, f"Look at the program and at the firewall of {node}")
    if found := egress.choice(case):
        gateway = found.gateway
        advice = f"Check that {name_of(gateway.peer)} reaches it, and that {gateway.address} may"
        return stops(PART, text, f"{advice} connect there and gets the answers")
    return far_router(case, text) if case.is_far_router_down else stops(PART, text, _ROUTES)


def _misses_tunnel(case: Case) -> bool:
    """Whether the packet to a node behind NAT has left on the underlay, which cannot lead there."""
    path = case.path_behind_nat(case.destination)
    if path is None or case.trace is None:
        return False
    sent, tunnels = (
        case.trace.response.sent,
        (path.device, path.tunnel_device, path.wireguard_device),
    )
    return sent.end == Packet.END_LEFT and sent.interface not in tunnels


def _is_lost_there(trace: Trace) -> bool:
    """Whether the other node has waited for the packet in vain."""
    return trace.far is not None and not trace.far.sent.end


def _between(case: Case) -> str:
    """What to do about a packet that is lost between two nodes."""
    router = case.answers.router
    changed = [each.what for each in router.drift if not each.repaired] if router else []
    if changed:
        return f"Another program has changed this node: {changed[0]}"
    return "Look at the firewalls between the nodes"


def _gone(sent: Packet) -> str:
    return f"packets leave this node through {sent.interface} from {sent.source}"
