"""Whether a program in the pod receives the packets."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from weave.router.v1 import router_pb2 as pb
from weave_cli.diagnosis.why.facts import Case, End, Sandbox, Trial
from weave_cli.diagnosis.why.steps import Step, hidden, passes, stops, stops_some, unclear
from weave_model.prefix import Family, Prefix

Listener = pb.InspectResponse.Listener
_PROTOCOLS = ("TCP", "UDP")
_PART = "program"
_MOST_NAMED = 5


def steps(case: Case, sandbox: Sandbox) -> Iterator[Step]:
    """The sockets of the destination's sandbox, and its own firewall rules."""
    view, pod = sandbox.view, sandbox.end
    if view is None:
        return
    yield from firewall(sandbox)
    chains = ", ".join(view.chains)
    # The view has no first hop if the command may not enter the pod.
    if case.protocol not in _PROTOCOLS or not view.HasField("first"):
        return
    same = [each for each in view.listeners if each.protocol == case.protocol]
    on_port = [each for each in same if each.port == case.port]
    if sockets := receiving(case, sandbox):
        has_other_port = case.protocol == "TCP" and len(on_port) < len(same)
        yield _listening(case, pod, sockets, chains, has_other_port=has_other_port)
    elif view.incomplete:
        yield unclear(_PART, f"{pod} has more sockets than the router reads")
    elif case.trial is Trial.ACCEPTED:
        where = _listed(each.address for each in on_port)
        own = f"the program only listens on {where}" if where else "nothing listens on that port"
        text = f"a rule in {pod} leads {case.traffic} to another program, and {own}"
        yield hidden(_PART, text, "If that is a proxy, check that it reaches the program")
    elif chains and case.trial is not Trial.REFUSED:
        # Its rules may redirect the packets to another port.
        yield unclear(_PART, f"nothing listens on {case.traffic} in {pod}")
    elif on_port:
        where = _listed(each.address for each in on_port)
        text = f"the program on {case.traffic} of {pod} only listens on {where}"
        yield stops(_PART, text, "Let it listen on all addresses")
    else:
        others = _listed(str(port) for port in sorted({each.port for each in same}))
        text = f"nothing listens on {case.traffic} in {pod}"
        advice = f"It listens on {case.protocol} {others}" if others else "Start the program"
        yield stops(_PART, text, advice)


def firewall(sandbox: Sandbox) -> Iterator[Step]:
    """Rules inside a pod."""
    if sandbox.view and sandbox.view.chains:
        chains = ", ".join(sandbox.view.chains)
        text = f"{sandbox.end} has firewall rules of its own, which may drop packets: {chains}"
        yield unclear("pod firewall", text, "Look at them inside the pod")


def _listening(
    case: Case, pod: End, sockets: Sequence[Listener], chains: str, *, has_other_port: bool
) -> Step:
    if all(each.waiting > each.backlog for each in sockets):
        waiting = sum(each.waiting for each in sockets)
        text = f"the program on {case.traffic} of {pod} accepts no connections: {waiting} wait"
        return stops_some(_PART, text, "Look at the program: it hangs, or it is too slow")
    if case.trial in (Trial.NONE, Trial.ACCEPTED) and chains and has_other_port:
        text = f"{pod} listens on {case.traffic}, but its rules may lead connections to a proxy"
        return hidden(_PART, text, "If it has one, check that the proxy lets the source through")
    if case.trial in (Trial.NONE, Trial.ACCEPTED):
        return passes(_PART, f"{pod} listens on {case.traffic}")
    text = f"{pod} listens on {case.traffic}, but {case.trial.value}"
    if chains:
        return stops(_PART, text, f"Look at the firewall rules in the pod: {chains}")
    return unclear(_PART, text, "Look for firewall rules in the pod")


def receiving(case: Case, sandbox: Sandbox) -> list[Listener]:
    """The sockets that get the packets of the connection."""
    return [
        each
        for each in (sandbox.view.listeners if sandbox.view else ())
        if (each.protocol, each.port) == (case.protocol, case.port)
        and receives(each, sandbox.end.address)
    ]


def receives(listener: Listener, address: Prefix) -> bool:
    """Whether packets to an address reach this socket."""
    own = Prefix.parse(listener.address)
    if own.address:
        return own == address
    # An IPv6 socket on all addresses also gets IPv4 packets, unless it refuses them.
    return own.family is address.family or (own.family is Family.IPV6 and not listener.only_ipv6)


def _listed(texts: Iterable[str]) -> str:
    known = list(dict.fromkeys(texts))
    more = " and others" if len(known) > _MOST_NAMED else ""
    return ", ".join(known[:_MOST_NAMED]) + more
