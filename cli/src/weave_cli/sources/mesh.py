"""Asks other nodes through the mesh. Their container `weave` answers only two questions."""

from __future__ import annotations

import contextlib
import os
import queue
import threading
from collections.abc import Iterable, Iterator
from typing import Any

import grpc
from google.protobuf.message import DecodeError, Message

from weave.diagnosis.v1.carrier_pb2 import Answer, Question
from weave.gossip.v1 import gossip_pb2
from weave_client import ANSWER_TIMEOUT_S, Node, NotFound, errors_of

TOPIC_QUESTIONS, TOPIC_ANSWERS = "questions-1", "answers-1"
WHY, SUMMARY = (f"/weave.diagnosis.v1.Diagnosis/{name}" for name in ("Why", "GetSummary"))
# The trace of a silent tunnel takes half a minute.
LIMIT_S = 50.0
# A node that is down does not answer. One that needs longer sends a receipt first.
_SILENCE_S = 2.0
# gossip queues 64 messages for a link, and drops the oldest.
_AT_ONCE = 48


def ask(
    node: Node, peers: Iterable[str], method: str, request: Message
) -> Iterator[tuple[str, Answer]]:
    """Yields the answer of each peer that gives one. Raises ServiceError if gossip is down."""
    question = Question(
        id=int.from_bytes(os.urandom(8)), method=method, request=request.SerializeToString()
    )
    unasked, waiting, patience_s = iter(peers), set[str](), _SILENCE_S
    send, payload = node.gossip.Send, question.SerializeToString()
    with _answers(node, question.id) as answers:
        while True:
            while len(waiting) < _AT_ONCE and (peer := next(unasked, "")):
                message = gossip_pb2.SendRequest(peer=peer, topic=TOPIC_QUESTIONS, payload=payload)
                # The mesh may have no route to the peer.
                with contextlib.suppress(NotFound), errors_of("gossip"):
                    send(message, timeout=ANSWER_TIMEOUT_S)
                    waiting.add(peer)
            if not waiting:
                return
            try:
                peer, answer = answers.get(timeout=patience_s)
            except queue.Empty:
                waiting.clear()
                continue
            if peer in waiting and answer.HasField("end"):
                waiting.remove(peer)
                yield peer, answer
            elif peer in waiting and method == WHY:
                patience_s = LIMIT_S


@contextlib.contextmanager
def _answers(node: Node, wanted: int) -> Iterator[queue.Queue[tuple[str, Answer]]]:
    """Collects the answers to one question. Those after the time limit do not count."""
    found: queue.Queue[tuple[str, Answer]] = queue.Queue()
    receiving = gossip_pb2.ReceiveRequest(topic=TOPIC_ANSWERS)
    stream: Any = node.gossip.Receive(receiving, timeout=LIMIT_S + _SILENCE_S)

    def collect() -> None:
        with contextlib.suppress(grpc.RpcError):
            for message in stream:
                with contextlib.suppress(DecodeError):
                    if (answer := Answer.FromString(message.payload)).id == wanted:
                        found.put((message.source, answer))

    try:
        # From now on, no answer is lost.
        stream.initial_metadata()
        threading.Thread(target=collect, daemon=True).start()
        yield found
    finally:
        stream.cancel()
