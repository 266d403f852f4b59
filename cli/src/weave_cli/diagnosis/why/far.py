"""Asks the router of another node about one of its pods. The mesh carries question and answer."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Collection, Generator, Iterator
from dataclasses import dataclass, replace
from typing import Any

import grpc
from google.protobuf.message import DecodeError

from weave.gossip.v1 import gossip_pb2
from weave.router.v1 import inspection_pb2, router_pb2
from weave_cli.diagnosis.why.ends import name_of
from weave_cli.diagnosis.why.facts import End, Path, Sandbox
from weave_client import ANSWER_TIMEOUT_S, Node, NotFound, ServiceError, errors_of
from weave_model.prefix import Prefix

TOPIC_QUESTIONS = "inspections"
TOPIC_ANSWERS = "inspected"
# A router that is down does not answer.
_ANSWER_S = 3.0
# The other router waits for its turn and for the connection.
_TRACE_S = 8.0
# The time to send one question, of perhaps a thousand.
_SEND_S = 0.005


@dataclass(frozen=True, slots=True)
class Far:
    """What the other node says about an address. `is_used`: a pod there or the node has it."""

    is_used: bool
    # None: no pod has the address.
    sandbox: Sandbox | None = None
    # Faults that stop the packets of all its pods.
    faults: tuple[str, ...] = ()
    # Its path to this node.
    path: Path | None = None


def ask(node: Node, end: End, other: End, *, is_bound: bool) -> Far | None:
    """Asks the peer that owns the address of `end`. None: it does not answer."""
    question = inspection_pb2.InspectionQuestion(address=end.bare, other=other.bare, bound=is_bound)
    answer = _first(node, end.peer, question, _ANSWER_S)
    try:
        return _read(end, answer) if answer else None
    except ValueError:
        return Far(True)


def find(node: Node, peers: Collection[str], pod: str) -> tuple[list[Prefix], set[str]]:
    """The addresses of the pod with this name, and the peers that have not answered."""
    # A container has an empty namespace.
    name = pod if pod.find("/") > 0 else f"/{pod}"
    question, silent = inspection_pb2.InspectionQuestion(pod=name), set(peers)
    with contextlib.closing(_answers(node, peers, question, _ANSWER_S)) as answers:
        for peer, answer in answers:
            silent.discard(peer)
            if name_of(answer.item) == pod:
                with contextlib.suppress(ValueError):
                    return list(map(Prefix.parse, answer.item.attachment.addresses)), silent
            if not silent:
                break
    return [], silent


def trace_tunnel(
    node: Node, peer: str, request: router_pb2.TraceTunnelRequest, limit_s: float
) -> router_pb2.TraceTunnelResponse:
    """Router.TraceTunnel on another node. The result is empty if that node cannot trace."""
    answer = _first(node, peer, inspection_pb2.InspectionQuestion(tunnel=request), limit_s)
    return answer.tunnel if answer else router_pb2.TraceTunnelResponse()


@contextlib.contextmanager
def watch(
    node: Node, end: End, other: End, ports: inspection_pb2.TracedPorts
) -> Iterator[Callable[[], inspection_pb2.InspectionAnswer | None]]:
    """Lets the node of `end` trace a connection, which the caller begins meanwhile. The result is a
    function that waits for the trace and returns it. None: the node cannot trace."""
    question = inspection_pb2.InspectionQuestion(address=end.bare, other=other.bare, traced=ports)
    with contextlib.closing(_answers(node, [end.peer], question, _TRACE_S)) as told:
        answers = (answer for _, answer in told)
        first = next(answers, None)
        yield lambda: next(answers, None) if first and first.tracing else None


def _first(
    node: Node, peer: str, question: inspection_pb2.InspectionQuestion, limit_s: float
) -> inspection_pb2.InspectionAnswer | None:
    with contextlib.closing(_answers(node, [peer], question, limit_s)) as answers:
        return next((answer for _, answer in answers), None)


def _send(node: Node, peer: str, question: inspection_pb2.InspectionQuestion) -> bool:
    request = gossip_pb2.SendRequest(
        peer=peer, topic=TOPIC_QUESTIONS, payload=question.SerializeToString()
    )
    with contextlib.suppress(NotFound), errors_of("gossip"):
        node.gossip.Send(request, timeout=ANSWER_TIMEOUT_S)
        return True
    return False


def _answers(
    node: Node, peers: Collection[str], question: inspection_pb2.InspectionQuestion, limit_s: float
) -> Generator[tuple[str, inspection_pb2.InspectionAnswer]]:
    """The answers of other routers, by peer. They end after the time limit or an error."""
    question.id = int.from_bytes(os.urandom(8), "big")
    stream: Any = None
    try:
        receiving = gossip_pb2.ReceiveRequest(topic=TOPIC_ANSWERS)
        stream = node.gossip.Receive(receiving, timeout=limit_s + _SEND_S * len(peers))
        # From now on, no answer is lost.
        stream.initial_metadata()
        asked = {peer for peer in peers if _send(node, peer, question)}
        for message in stream if asked else ():
            if message.source not in asked:
                continue
            answer = inspection_pb2.InspectionAnswer.FromString(message.payload)
            if answer.id == question.id:
                yield message.source, answer
    except ServiceError, grpc.RpcError, DecodeError:
        return
    finally:
        if stream is not None:
            stream.cancel()


def _read(end: End, answer: inspection_pb2.InspectionAnswer) -> Far:
    """Raises ValueError for an invalid address."""
    if not answer.HasField("item"):
        return Far(bool(answer.problem), faults=tuple(answer.faults))
    for listener in answer.view.listeners:
        Prefix.parse(listener.address)
    sandbox, view = None, answer.view if answer.HasField("view") else None
    # The node's own overlay address has neither.
    if view or answer.problem:
        pod = replace(end, item=answer.item, name=name_of(answer.item))
        sandbox = Sandbox(pod, answer.differences, view, answer.problem)
    path = answer.path if answer.HasField("path") else None
    return Far(True, sandbox, tuple(answer.faults), path)
