"""Asks the services of this node for the facts about one connection."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from weave.npc.v1 import npc_pb2
from weave.router.v1 import router_pb2
from weave_cli.console.failure import Unusable
from weave_cli.diagnosis.why import domains, far, masquerade, outdated, tracing
from weave_cli.diagnosis.why.ends import Ends, pair
from weave_cli.diagnosis.why.facts import OUTSIDE, Case, End, Place, Sandbox, Trial, nickname
from weave_cli.diagnosis.why.listener import receiving
from weave_cli.diagnosis.why.services import translate
from weave_cli.sources.answers import Answers, ask
from weave_client import ANSWER_TIMEOUT_S, Node, NotFound, ServiceError, errors_of
from weave_model.domain import as_domain
from weave_model.prefix import Prefix


class RouterDown(Unusable):
    """The router of this node does not answer."""


def read(
    node: Node, words: Sequence[str], protocol: str, port: int, *, is_live: bool = False
) -> Case:
    """All facts. `is_live`: also those of a connection that the source begins. Raises Unusable."""
    answers = ask(node, "gossip", "ipam", "router", "cni")
    if answers.router is None:
        raise RouterDown(answers.problems["router"])
    with errors_of("router"):
        request = router_pb2.ListAttachmentsRequest()
        items = node.router.ListAttachments(request, timeout=ANSWER_TIMEOUT_S).items
    ends = Ends(answers, items)
    # npc knows pods by name, but no containers.
    known = [
        ends.addresses(w) or ([] if "/" in w else on_other_nodes(node, answers, w, is_target=is_to))
        for w, is_to in zip(words, (False, True), strict=True)
    ]
    policies, problem = _policies(node, answers, _asked(words, known), protocol, port)
    if policies is not None:
        told = policies.source_address, policies.destination_address
        known = [[Prefix.parse(each)] if each else list(OUTSIDE.values()) for each in told]
    elif not known[1] and as_domain(words[1]):
        raise Unusable(f"npc does not answer for the domain name {words[1]}: {problem}")
    domain = policies if policies is not None and policies.domain else None
    known = [
        found or on_other_nodes(node, answers, word)
        for word, found in zip(words, known, strict=True)
    ]
    source, destination = (
        _named(ends.find(address), word)
        for address, word in zip(pair(known, words), words, strict=True)
    )
    if domain:
        destination = domains.named(destination, domain)
    translation = translate(node, ends, destination, protocol, port)
    old: tuple[str, ...] = ()
    if translation and protocol == "UDP":
        old = outdated.find(node, ends, source, translation)
    if translation and translation.pod is not destination:
        destination, port = translation.pod, translation.pod_port
        # Policies see the address of the pod.
        policies, problem = _policies(
            node, answers, [source.bare, destination.bare], protocol, port
        )
    case = Case(
        answers,
        source,
        destination,
        protocol,
        port,
        translation=translation,
        policies=policies,
        policy_problem=problem,
        gateway_mac=ends.gateway_mac,
        outdated=old,
        domain=domain,
        remarks=tuple(filter(None, map(ends.remark, words))),
    )
    if not case.is_here:
        return case
    case = _with_sandboxes(node, case)
    trace = tracing.follow(node, case) if is_live else tracing.attempt(node, case)
    case = _after_masquerade(node, ends, _as_reached(node, ends, replace(case, trace=trace)))
    if trace and trace.is_proof:
        lost_size = tracing.lost_size(node, case)
        return replace(case, trial=Trial.ACCEPTED, lost_size=lost_size)
    return replace(case, trial=_trial(node, case))


def on_other_nodes(
    node: Node, answers: Answers, pod: str, *, is_target: bool = False
) -> list[Prefix]:
    """The addresses of a pod, from the routers of all peers. Raises Unusable.

    Empty: the target of a connection is a domain name, about which npc can be asked.
    """
    gossip = answers.gossip
    if gossip is None:
        raise Unusable(f"{pod} is not on this node: use its address. {answers.problems['gossip']}")
    peers = [peer.name for peer in gossip.peers if peer.name != gossip.name]
    addresses, silent = far.find(node, peers, pod)
    if addresses:
        return addresses
    names = ", ".join(sorted(nickname(answers, peer) for peer in silent))
    reason = f"; no answer came from the router of {names}" if silent else ""
    if is_target and as_domain(pod):
        if answers.npc is not None:
            return []
        lack = answers.problems.get("npc") or "this node has no npc"
        reason += f". For a domain name, give its address, because {lack}"
    if "/" not in pod:
        others = "an address, a container, a node or 'outside'"
        raise Unusable(f"{pod!r} is neither namespace/pod nor {others}{reason}")
    raise Unusable(f"found no pod {pod}{reason}: check its name, or use its address")


def _as_reached(node: Node, ends: Ends, case: Case) -> Case:
    """Turns to the pod behind a Service that has accepted the connection, unless a policy is known
    to deny another one."""
    if not (case.is_proven and case.reached and case.translation) or case.denied:
        return case
    pod, port = ends.find(case.reached[0]), case.reached[1]
    asked = case.source.bare, pod.bare
    policies, problem = _policies(node, case.answers, asked, case.protocol, port)
    translation = replace(case.translation, pod=pod, pod_port=port)
    case = replace(case, destination=pod, port=port, translation=translation)
    return _with_sandboxes(node, replace(case, policies=policies, policy_problem=problem))


def _after_masquerade(node: Node, ends: Ends, case: Case) -> Case:
    """Asks the policies of the destination again if they see another source."""
    source = masquerade.new_source(case)
    if not source or case.policies is None:
        return case
    asked = source, case.destination.bare
    seen, problem = _policies(node, case.answers, asked, case.protocol, case.port)
    directions = [each for each in case.policies.directions if each.name != "ingress"]
    directions += (each for each in (seen.directions if seen else ()) if each.name == "ingress")
    allowed = all(each.allowed for each in directions)
    return replace(
        case,
        policies=npc_pb2.ExplainResponse(allowed=allowed, directions=directions),
        policy_problem=problem,
        masqueraded_as=ends.find(Prefix.parse(source)),
    )


def _asked(words: Sequence[str], known: Sequence[Sequence[Prefix]]) -> list[str]:
    """Both ends for npc, which knows the pods of all nodes by name."""
    if all(known):
        return [_bare(address) for address in pair(known, words)]
    pairs = zip(words, known, strict=True)
    return [w if "/" in w or not found else _bare(found[0]) for w, found in pairs]


def _policies(
    node: Node, answers: Answers, ends: Sequence[str], protocol: str, port: int
) -> tuple[npc_pb2.ExplainResponse | None, str]:
    """What npc says about the connection, or why it says nothing. Raises Unusable."""
    if answers.npc is None:
        return None, answers.problems.get("npc") or answers.problems.get("cni", "")
    request = npc_pb2.ExplainRequest(
        source=ends[0], destination=ends[1], protocol=protocol, port=port
    )
    try:
        with errors_of("npc"):
            return node.npc.Explain(request, timeout=ANSWER_TIMEOUT_S), ""
    except NotFound as missing:
        advice = "a pod with hostNetwork has the address of its node"
        raise Unusable(f"{missing}; {advice}") from missing
    except ServiceError as failure:
        return None, str(failure)


def _with_sandboxes(node: Node, case: Case) -> Case:
    """Adds what the routers of both nodes say about the pods."""
    source, sender, told = _examined(node, case.source, case.destination, is_bound=False)
    dialled = case.translation.end if case.translation else case.destination
    if sender and sender.view and dialled.address != case.destination.address:
        # The pod routes its packet before the node translates the address.
        _, before, _ = _examined(node, case.source, dialled, is_bound=False)
        if before and before.view and before.view.HasField("first"):
            sender.view.first.CopyFrom(before.view.first)
    destination, receiver, more = _examined(node, case.destination, case.source, is_bound=True)
    answered = ((case.source, told), (case.destination, more))
    first = told or more
    return replace(
        case,
        source=source,
        destination=destination,
        source_sandbox=sender,
        destination_sandbox=receiver,
        far_faults=tuple(
            (case.node_of(end), fault) for end, each in answered if each for fault in each.faults
        ),
        path_back=first.path if first else None,
        is_far_router_down=bool(case.remote and case.answers.gossip and not first),
    )


def _examined(
    node: Node, end: End, other: End, *, is_bound: bool
) -> tuple[End, Sandbox | None, far.Far | None]:
    """The end as its node knows it, its sandbox, and the answer of another node."""
    if end.place is Place.POD:
        return end, _sandbox(node, end, other, is_bound=is_bound), None
    told = far.ask(node, end, other, is_bound=is_bound) if end.place is Place.REMOTE_POD else None
    if told is None:
        return end, None, None
    if told.sandbox is not None:
        return told.sandbox.end, told.sandbox, told
    return end if told.is_used else replace(end, place=Place.UNUSED), None, told


def _trial(node: Node, case: Case) -> Trial:
    """Connects to the destination. Pods that are hidden from their node cannot answer."""
    router, sandbox = case.answers.router, case.destination_sandbox
    if case.protocol != "TCP" or sandbox is None or router is None or not router.exposed:
        return Trial.NONE
    if case.destination.place is Place.POD:
        return tracing.from_node(node, case)
    if receiving(case, sandbox):
        return Trial.NONE
    # Policies may keep this node from a pod of another one, so only an answer says something.
    found = tracing.from_node(node, case)
    return found if found is Trial.ACCEPTED else Trial.NONE


def _named(end: End, word: str) -> End:
    """The name of a pod of another node is only known from the question."""
    return replace(end, name=word) if "/" in word and not end.name else end


def _sandbox(node: Node, end: End, other: End, *, is_bound: bool) -> Sandbox:
    assert end.item is not None
    key = end.item.attachment.key
    try:
        with errors_of("router"):
            checked = node.router.Check(router_pb2.CheckRequest(key=key), timeout=ANSWER_TIMEOUT_S)
            request = router_pb2.InspectRequest(key=key, destination=other.bare, bound=is_bound)
            view = node.router.Inspect(request, timeout=ANSWER_TIMEOUT_S)
    except ServiceError as failure:
        return Sandbox(end, problem=str(failure))
    return Sandbox(end, checked.differences, view)


def _bare(address: Prefix) -> str:
    return str(address).partition("/")[0]
