"""The steps outside of pods: addresses, policies, this node, and the path to other nodes."""

from __future__ import annotations

from collections.abc import Iterator

from weave_cli.console import text
from weave_cli.diagnosis.states import BEHIND_NAT, takes_spare_port
from weave_cli.diagnosis.why import masquerade, offline, remedies
from weave_cli.diagnosis.why.connection import far_router
from weave_cli.diagnosis.why.facts import Case, End, Place, nickname, path_to
from weave_cli.diagnosis.why.steps import Result, Step, passes, stops, stops_some, unclear
from weave_client import Cause, Path, read_path
from weave_model.prefix import Family, Prefix

# The share of the table of tracked connections that is in use at its limit.
_FULL = 0.99
_REMOTE = (Place.REMOTE_POD, Place.REMOTE_NODE)
# Problems of the router that concern only packets to other nodes.
_ONLY_REMOTE = ("tunnel-", "not-encrypted")


def addresses(case: Case) -> Iterator[Step]:
    """Whether each address exists, and whether its node has an address of its own."""
    yield from (Step("address", Result.NOTE, each) for each in case.remarks)
    for end in case.ends:
        if end.place is Place.REMOTE_POD and (claim := _claimed_address(case, end.peer)):
            yield stops("address", claim, "Give each node an underlay address of its own")
        if end.place is Place.UNUSED:
            advice = (
                "The pod is gone, or it has another address now. `weave ps` lists the addresses"
            )
            advice += _hidden(case, end)
            yield stops("address", f"no pod has the address {end.bare}", advice)
        elif end.place is Place.UNOWNED:
            advice = f"See `weave status ipam`{_hidden(case, end)}"
            yield stops(
                "address", f"{end.bare} is in the range of pods, but no node has it", advice
            )


def _hidden(case: Case, end: End) -> str:
    """The sentence for a user who means a machine outside of the cluster."""
    ranges = (each.universe for each in case.answers.ipam.families) if case.answers.ipam else ()
    cidr = next((each for each in ranges if Prefix.parse(each).contains(end.address)), "")
    if not cidr:
        return ""
    return (
        f". If a machine has this address, the pod CIDR {cidr} hides it from nodes and pods:"
        " use a pod CIDR without it"
    )


def policies(case: Case) -> Iterator[Step]:
    """What network policies say."""
    if case.policy_problem:
        yield unclear("policies", case.policy_problem)
    for each in case.policies.directions if case.policies else ():
        if case.masqueraded_as and each.name == "ingress":
            yield masquerade.step(case, each.text, is_allowed=each.allowed)
        elif each.allowed:
            yield passes("policies", each.text)
        elif doubt := _unenforced(case, each.name):
            yield unclear("policies", f"{each.text}, but the kernel may lack this policy: {doubt}")
        elif case.is_proven and case.reached:
            advice = "Another pod behind the Service has accepted one. Allow it for all of them"
            yield stops_some("policies", each.text, advice)
        elif may_be_service(case):
            # Policies see the address behind a Service.
            advice = f"If {case.destination} is a Service, ask for a pod behind it"
            yield stops("policies", each.text, advice)
        else:
            nearest = f"The nearest rule is {each.nearest}" if each.nearest else ""
            advice = nearest or "Add a policy that allows the connection"
            if each.name == "egress":
                advice = _behind_service(case, nearest) or advice
            yield stops("policies", each.text, remedies.of_policy(each.denial, advice))


def _behind_service(case: Case, nearest: str) -> str:
    """What an egress rule must allow. Empty: the destination is not translated."""
    asked = case.translation
    if asked is None or asked.end.address == case.destination.address:
        return ""
    advice = (
        "Policies judge the address behind a Service, so an ipBlock with "
        f"{asked.end.bare} matches nothing. Allow {case.traffic} to {case.destination}"
    )
    # For an address outside, the nearest rule is often the one with the ClusterIP.
    is_pod = case.destination.place in (Place.POD, Place.REMOTE_POD)
    return f"{advice}. {nearest}" if nearest and is_pod else advice


def _unenforced(case: Case, direction: str) -> str:
    """Why the node that decides about a direction cannot vouch for its table. Empty: it can."""
    end, npc = case.source if direction == "egress" else case.destination, case.answers.npc
    if end.place is Place.REMOTE_POD:
        return (
            f"the router of {case.node_of(end)} does not answer" if case.is_far_router_down else ""
        )
    return npc.reason if npc and not npc.ready else ""


def this_node(case: Case) -> Iterator[Step]:
    """Problems that the router has found on this node."""
    router = case.answers.router
    assert router is not None
    is_remote = any(end.place in _REMOTE for end in case.ends)
    is_outside = any(end.place in (Place.OUTSIDE, Place.REMOTE_NODE) for end in case.ends)
    # With few nodes, one router that is down can silence all tunnels.
    is_their_silence = (
        case.remote and case.is_far_router_down and _is_in_mesh(case, case.remote.peer)
    )
    found = False
    for problem in router.problems:
        if is_their_silence and problem.kind in ("tunnel-silent", "tunnel-blocked"):
            continue
        if not is_remote and problem.kind.startswith(_ONLY_REMOTE):
            continue
        if problem.stops_pods or (is_outside and problem.kind == "outside-blocked"):
            found = True
            yield stops("node", problem.text, "docs/troubleshooting.md explains it")
    if Place.NODE in (case.source.place, case.destination.place) and not router.exposed:
        found = True
        yield stops("node", "`weave hide` hides the pods from this node", "Run `weave expose`")
    if full := _full_table(case):
        found = True
        yield full
    for name, fault in case.far_faults:
        yield stops("other node", f"{name} says: {fault}", "docs/troubleshooting.md explains it")
    if case.is_offline:
        text = "the router of this node is down, so the command has read the kernel itself"
        yield Step("node", Result.NOTE, text)
    elif not found:
        yield passes("node", "the router's test packets pass")


def _full_table(case: Case) -> Step | None:
    """The kernel drops packets that begin a connection if it cannot track one more. At the limit,
    old entries end all the time, so the table is not full at each moment."""
    for sandbox in (case.source_sandbox, case.destination_sandbox):
        view = sandbox.view if sandbox else None
        if not sandbox or not view or not view.tracking_limit:
            continue
        if view.tracked_connections >= _FULL * view.tracking_limit:
            text = (
                f"{case.node_of(sandbox.end)} tracks {view.tracked_connections} connections"
                f" and cannot track more than {view.tracking_limit}"
            )
            return stops_some("node", text, "Raise the setting net.netfilter.nf_conntrack_max")
    return None


def path(case: Case) -> Iterator[Step]:
    """The path to the node of the other end."""
    if case.hop is not None:
        yield from _path_without_router(case, offline.path(case, case.hop))
        return
    for end in case.ends:
        if end.place is not Place.REMOTE_POD and not case.path_behind_nat(end):
            continue
        name, told = nickname(case.answers, end.peer), path_to(case.answers, end.peer)
        if told is None:
            yield unclear("path", f"the router does not know a path to {name}")
            continue
        found = read_path(told)
        advice = remedies.of_path(found, has_wireguard=bool(told.wireguard_device))
        yield _path(case, name, found, advice)
        if found.state != "failed" and not _is_in_mesh(case, end.peer):
            error = _last_error(case, end.peer)
            text = f"the agents do not reach {name}{error}: new pods may be unknown here"
            yield unclear("mesh", text, "See `weave status connections`")


def _path_without_router(case: Case, in_kernel: Step) -> Iterator[Step]:
    """The other router still probes this node."""
    yield in_kernel
    back = read_path(case.path_back) if case.path_back else None
    if case.remote and back and back.state == "failed":
        text = f"{case.node_of(case.remote)} does not reach this node: {back.fault}"
        yield stops("path", text, "Look at the firewalls on and between the nodes")


def _path(case: Case, name: str, found: Path, advice: str) -> Step:
    if (
        found.transport == "blocked"
        and found.not_encrypted_reason
        and _is_in_mesh(case, found.peer)
    ):
        held = f"this node sends no packets to {name}: {found.not_encrypted_reason}"
        if case.is_far_router_down:
            return far_router(case, held, "path")
        return stops("path", held, "See `weave encryption status`")
    if found.state == "failed":
        if found.cause is Cause.REFUSED_HERE:
            return stops("path", f"packets to and from {name} are {found.fault}", advice)
        if _is_in_mesh(case, found.peer) and case.is_far_router_down:
            return far_router(case, f"its tunnel is silent: {found.fault}", "path")
        if _is_in_mesh(case, found.peer):
            return stops(
                "path",
                f"packets of pods do not reach {name}, but its agent answers: {found.fault}",
                advice,
            )
        if found.cause is Cause.NAT_WITHOUT_RELAY:
            return stops("path", f"{name} is unreachable: {found.fault}", f"Check {name}. {advice}")
        return stops(
            "path",
            f"{name} is unreachable: neither its agent nor its tunnel answers",
            "Check the machine, and the network between the nodes",
        )
    if found.state != "established":
        return unclear("path", f"the path to {name} is not tested: {found.fault}")
    way = (
        f"through {nickname(case.answers, found.via)}"
        if found.via
        else f"by the {found.label} path"
    )
    way += f", because {BEHIND_NAT}" if found.is_nat_relay else ""
    way += f" on UDP {found.udp_port}" if takes_spare_port(found) else ""
    trip = f", {text.rtt(found.round_trip.total_seconds())}" if found.round_trip else ""
    lost = f"; {found.loss_percent} % of the test packets are lost" if found.loss_percent else ""
    clear = ", not encrypted (trusted subnet)" if found.is_trusted else ""
    secret = ", encrypted" if found.is_encrypted else clear
    return passes(
        "path", f"packets reach {name} {way}{secret}{trip}, up to {found.mtu} bytes{lost}"
    )


def size(case: Case) -> Iterator[Step]:
    """Whether large packets pass a connection that begins."""
    if case.lost_size:
        text = f"packets of {case.lost_size} bytes get lost on the way to {case.destination}"
        is_ipv6 = case.source.address.family is Family.IPV6
        message = "packet too big" if is_ipv6 else "fragmentation needed"
        advice = f"Let firewalls pass the ICMP message `{message}`, or lower the MTU"
        yield stops_some("size", f"{text}, and only smaller ones arrive", advice)


def _claimed_address(case: Case, peer: str) -> str:
    """Says that another node has the underlay address of a peer, too. Empty: packets reach it."""
    router, found = case.answers.router, path_to(case.answers, peer)
    if found is None or read_path(found).state != "failed":
        return ""
    problems = router.problems if router else ()
    texts = (each.text for each in problems if each.kind == "address-claimed-twice")
    return next((text for text in texts if peer in text), "")


def elsewhere(case: Case, question: str) -> Iterator[Step]:
    """What only the other node knows."""
    ends = (
        ("source", case.source, case.source_sandbox),
        (
            "target",
            case.destination,
            case.destination_sandbox,
        ),
    )
    is_tried = case.trace is not None and not case.trace.problem
    for part, end, sandbox in ends:
        if end.place is Place.REMOTE_POD and sandbox is None:
            name = nickname(case.answers, end.peer)
            told = f"{end} is on {name}, and only {name} can examine it"
            if case.is_far_router_down:
                told += ": its router does not answer"
            yield Step(part, Result.ELSEWHERE, told, f"Run on {name}: `{question}`")
        elif end.place is Place.OLD_POD:
            told = f"{end} is in the old network, which weave-net cannot examine"
            yield Step(part, Result.NOTE if case.is_proven else Result.ELSEWHERE, told)
        elif end.place is Place.OUTSIDE and end is case.destination and _stays_here(case):
            yield Step(part, Result.NOTE, f"this node itself has the address {end}")
        elif end.place is Place.OUTSIDE and not end.is_example and not is_tried:
            told = f"no pod and no node has the address {end}, so this node cannot examine it"
            if end is case.destination and case.translation and not case.translation.problem:
                told = f"no pod and no node has the address {end}, and no rule here translates it"
            advice = "If it is a Service, ask for a pod behind it" if may_be_service(case) else ""
            yield Step(part, Result.ELSEWHERE, told, advice)


def _stays_here(case: Case) -> bool:
    """Whether the node takes the packets of its pod itself, as it does for a DNS cache."""
    view = case.source_sandbox and case.source_sandbox.view
    return case.source.place is Place.POD and bool(view and view.second.interface == "lo")


def may_be_service(case: Case) -> bool:
    """Whether the destination is outside, and the router has not tried to reach it."""
    is_tried = case.translation is not None and not case.translation.problem
    return case.destination.place is Place.OUTSIDE and not is_tried and not case.domain


def _last_error(case: Case, peer: str) -> str:
    """Why there is no mesh link to a peer."""
    gossip = case.answers.gossip
    known = [each for each in gossip.peers if each.name == peer] if gossip else []
    addresses = {address for each in known for address in each.underlay_addresses}
    for connection in gossip.connections if gossip else ():
        is_its = connection.peer == peer or connection.address.rpartition(":")[0] in addresses
        if is_its and connection.last_error:
            return f" ({connection.last_error})"
    return ""


def _is_in_mesh(case: Case, peer: str) -> bool:
    gossip = case.answers.gossip
    return gossip is None or any(each.name == peer and each.reachable for each in gossip.peers)
