"""Asks other nodes through the mesh. Their container `weave` answers only two questions."""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Collection, Iterator
from typing import Any

import grpc
from google.protobuf.message import DecodeError, Message

from weave.diagnosis.v1.carrier_pb2 import Answer, Question
from weave.gossip.v1 import gossip_pb2
from weave_client import ANSWER_TIMEOUT_S, Node, errors_of

TOPIC_QUESTIONS, TOPIC_ANSWERS = "questions-1", "answers-1"
WHY, SUMMARY = (f"/weave.diagnosis.v1.Diagnosis/{name}" for name in ("Why", "GetSummary"))
# The trace of a silent tunnel takes half a minute.
LIMIT_S = 50.0
# A node that is down does not answer. One that needs longer sends a receipt first.
_RECEIPT_S = 2.0


def ask(
    node: Node, peers: Collection[str], method: str, request: Message
) -> Iterator[tuple[str, Answer]]:
    """Yields the answer of each peer that gives one. Raises ServiceError if gossip is down."""
    question = Question(
        id=int.from_bytes(os.urandom(8)), method=method, request=request.SerializeToString()
    )
    receiving = gossip_pb2.ReceiveRequest(topic=TOPIC_ANSWERS)
    stream: Any = node.gossip.Receive(receiving, timeout=LIMIT_S + _RECEIPT_S)
    silence = threading.Timer(_RECEIPT_S, stream.cancel)
    try:
        with errors_of("gossip"):
            # From now on, no answer is lost.
            stream.initial_metadata()
            waiting = _send(node, peers, question)
        silence.start()
        with contextlib.suppress(grpc.RpcError):
            for message in stream if waiting else ():
                answer = _read(message.payload)
                if message.source not in waiting or answer.id != question.id:
                    continue
                if answer.HasField("end"):
                    waiting.remove(message.source)
                    yield message.source, answer
                elif method == WHY:
                    silence.cancel()
                if not waiting:
                    return
    finally:
        silence.cancel()
        stream.cancel()


def _send(node: Node, peers: Collection[str], question: Question) -> set[str]:
    """Returns the peers to which the mesh has a route."""
    send, payload = node.gossip.Send, question.SerializeToString()
    calls = {
        peer: send.future(
            gossip_pb2.SendRequest(peer=peer, topic=TOPIC_QUESTIONS, payload=payload),
            timeout=ANSWER_TIMEOUT_S,
        )
        for peer in peers
    }
    return {peer for peer, call in calls.items() if not call.exception()}


def _read(payload: bytes) -> Answer:
    try:
        return Answer.FromString(payload)
    except DecodeError:
        return Answer()
