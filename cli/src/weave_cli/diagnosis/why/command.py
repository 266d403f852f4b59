"""`weave why`: finds the way of a packet, and what stops it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from weave.diagnosis.v1.diagnosis_pb2 import WhyRequest, WhyResponse
from weave_cli.console.failure import Unusable
from weave_cli.diagnosis.why import (
    allowing,
    connection,
    domains,
    egress,
    group,
    listener,
    offline,
    outdated,
    passing,
    pod,
    separation,
    services,
    tracing,
    tunnel,
    way,
)
from weave_cli.diagnosis.why.facts import Case, Place, nickname
from weave_cli.diagnosis.why.printing import printed
from weave_cli.diagnosis.why.reading import RouterDown, read
from weave_cli.diagnosis.why.steps import Result, Step
from weave_cli.policies import traffic
from weave_client import Node
from weave_model.version import VERSION, is_too_old


def why(
    node: Node,
    source: str,
    destination: str,
    port: str,
    *,
    is_live: bool = False,
    run_dir: Path | None = None,
    is_final: bool = False,
) -> tuple[str, int]:
    """The steps of a connection and the conclusion. Exit status 1: something stops it."""
    request = WhyRequest(
        source=source, destination=destination, port=port, live=is_live, here=is_final
    )
    return printed(diagnose(node, request, run_dir))


def diagnose(node: Node, request: WhyRequest, run_dir: Path | None = None) -> WhyResponse:
    """Examines a connection. Raises Failure and ServiceError.

    `run_dir` is that of `node`, if this process runs there and so can read its kernel.
    """
    source, destination, port = request.source, request.destination, request.port
    is_live = request.live
    if group.is_group(destination):
        return _answer_for_group(node, source, destination, port, is_live=is_live)
    asked = (source, destination), *traffic.parse(port)
    question = " ".join(filter(None, ("weave why", source, destination, port)))
    try:
        case = read(node, *asked, is_live=is_live)
        # No other node may make a pod send a datagram to a program.
        told = None if request.here or is_live else _passed_on(node, case, request)
        return told or _answer(node, case, question, is_live=is_live)
    except RouterDown as down:
        # A router that this user may not ask is not down.
        if run_dir is None or "no permission" in str(down):
            raise
        with offline.without_router(run_dir, str(down)) as kernel:
            case = read(kernel, *asked, is_live=is_live)
            case = replace(case, is_offline=True, hop=offline.hop(case))
            return _answer(kernel, case, question, is_live=is_live)


def _passed_on(node: Node, case: Case, request: WhyRequest) -> WhyResponse | None:
    """The answer of the node of an end, if this node has none. Raises Unusable."""
    # The node of the source chooses the pod behind a Service.
    is_service = case.translation is not None and case.translation.end.place is Place.OUTSIDE
    if case.is_here and not (is_service and case.source.place is Place.REMOTE_POD):
        return None
    peers = (end.peer for end in case.ends[: 1 if is_service else 2] if end.peer)
    return passing.ask(node, {peer: nickname(case.answers, peer) for peer in peers}, request)


def _answer_for_group(node: Node, *words: str, is_live: bool) -> WhyResponse:
    if is_live:
        raise Unusable("--live cannot trace a datagram to a group: leave it out")
    case, found = group.examine(node, *words)
    is_stopped = any(step.is_blocking for step in found)
    return WhyResponse(
        verdict=WhyResponse.VERDICT_FAILS if is_stopped else WhyResponse.VERDICT_NO_FAULT_FOUND,
        connection=str(case),
        steps=map(_message, found),
        conclusion=conclusion(found),
    )


def _answer(node: Node, case: Case, question: str, *, is_live: bool) -> WhyResponse:
    if not case.is_here:
        advice = next((_run_on(case, end.peer) for end in case.ends if end.peer), "")
        if old := next((end for end in case.ends if end.place is Place.OLD_POD), None):
            advice = advice or ": `weave policy explain` shows what policies decide"
            raise Unusable(f"{old} is in the old network, which weave-net cannot examine{advice}")
        raise Unusable(f"neither end is on this node{advice}")
    found = list(steps(case, question))
    is_explained = any(step.is_blocking and step.part != connection.PART for step in found)
    if connection.ends_there(case) and not is_explained:
        # This takes longer.
        case = replace(case, trace=tracing.follow(node, case))
        found = list(steps(case, question))
    if tunnel.is_silent(case):
        case = replace(case, drops=tunnel.drops(node, case))
        found = list(steps(case, question))
    if case.is_proven:
        # What seems to stop the connection concerns others.
        doubts = Result.STOPS, Result.OPEN
        found = [
            replace(each, result=Result.NOTE)
            if each.result in doubts and not each.is_partial
            else each
            for each in found
        ]
    elif is_explained and not is_live:
        # The failure of the connection only follows from this.
        found = [step for step in found if step.part != connection.PART]
    is_stopped = any(step.is_blocking for step in found)
    is_open = any(step.result is Result.OPEN for step in found)
    if case.is_proven and case.denied and _is_one_destination(case):
        verdict = WhyResponse.VERDICT_NOT_ENFORCED
        lines = [
            "The connection works, although a network policy denies it.",
            "A node does not enforce its policies: run `weave status` on both nodes.",
        ]
    elif case.is_proven and not (is_stopped or is_open):
        verdict, lines = WhyResponse.VERDICT_WORKS, ["No fault was found: the connection works."]
    else:
        verdict = WhyResponse.VERDICT_FAILS if is_stopped else WhyResponse.VERDICT_NO_FAULT_FOUND
        lines = [*conclusion(found), *allowing.lines(case, found)]
        lines += () if is_stopped or is_live else _hint(case)
    if case.is_offline:
        lines.append("The router of this node is down: start it, and read its log.")
    return WhyResponse(
        verdict=verdict,
        connection=str(case),
        steps=map(_message, found),
        traces=connection.traces(case) if is_live else (),
        conclusion=lines,
    )


def _run_on(case: Case, peer: str) -> str:
    """An older agent does not answer a question that is passed on."""
    known = case.answers.gossip.peers if case.answers.gossip else ()
    is_older = any(e.name == peer and is_too_old(e.software_version, VERSION) for e in known)
    why_not = ", whose agent is older than this command" * is_older
    return f": run the command on {nickname(case.answers, peer)}{why_not}"


def _is_one_destination(case: Case) -> bool:
    """A Service may lead the next connection to a pod with other policies."""
    asked = case.translation
    is_same = asked is None or (not asked.problem and asked.end.address == case.destination.address)
    return is_same and not case.reached


def steps(case: Case, question: str) -> Iterator[Step]:
    """All steps in the order of the packet's way."""
    yield from domains.steps(case)
    yield from services.steps(case)
    yield from outdated.steps(case)
    yield from way.addresses(case)
    yield from separation.steps(case)
    if case.source_sandbox:
        yield from pod.steps(case, case.source_sandbox, case.destination)
        yield from listener.firewall(case.source_sandbox)
    yield from tunnel.steps(case)
    yield from way.this_node(case)
    yield from way.policies(case)
    yield from egress.steps(case)
    yield from way.path(case)
    if case.destination_sandbox:
        yield from pod.steps(case, case.destination_sandbox, case.source)
        yield from listener.steps(case, case.destination_sandbox)
    yield from connection.steps(case)
    yield from way.size(case)
    yield from way.elsewhere(case, question)


def conclusion(found: Sequence[Step]) -> Iterator[str]:
    """The first step that stops the packet decides. Otherwise, what is still open."""
    stopping = [step for step in found if step.is_blocking]
    if stopping:
        yield f"The connection fails: {stopping[0].text}."
        if stopping[0].advice:
            yield f"{stopping[0].advice}."
        return
    is_whole = all(step.result is not Result.ELSEWHERE for step in found)
    yield "No fault was found." if is_whole else "No fault was found on this node."
    for step in found:
        if step.result is Result.OPEN:
            yield f"Not decided: {step.text}."
        if step.result is not Result.PASSES and step.advice:
            yield f"{step.advice}."


def _hint(case: Case) -> Iterator[str]:
    """How the user gets a connection of the pod itself, if there was none."""
    if case.source.place is Place.REMOTE_POD:
        there = nickname(case.answers, case.source.peer)
        yield f"If it still fails, run the command on {there}: the pod then begins a connection."
    elif case.source.place is Place.POD and case.protocol == "UDP":
        yield "If it still fails, add `--live`: the pod then sends a test packet to the program."


def _message(step: Step) -> WhyResponse.Step:
    result = WhyResponse.Step.Result.Value(f"RESULT_{step.result.name}")
    return WhyResponse.Step(part=step.part, result=result, text=step.text)
