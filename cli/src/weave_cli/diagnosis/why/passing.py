"""Passes a whole question on to another node. `sidecar/peers.py` answers it there."""

from __future__ import annotations

import contextlib
import json
import os
import threading
from dataclasses import asdict, dataclass
from typing import Any, TypeVar

import grpc

from weave.gossip.v1 import gossip_pb2
from weave_client import ANSWER_TIMEOUT_S, Node, ServiceError

TOPIC_QUESTIONS, TOPIC_ANSWERS = "why-1", "because-1"
# The trace of a silent tunnel takes half a minute.
LIMIT_S = 50.0
# A node that is down does not answer.
_RECEIPT_S = 3.0


@dataclass(frozen=True, slots=True)
class Question:
    """The words of `weave why`."""

    id: str
    source: str
    destination: str
    port: str


@dataclass(frozen=True, slots=True)
class Answer:
    """What the command printed. Without an exit status, it has only begun."""

    id: str
    status: int | None = None
    text: str = ""


M = TypeVar("M", Question, Answer)


def encode(message: Any) -> bytes:
    """A dataclass as JSON, for other nodes."""
    return json.dumps(asdict(message), ensure_ascii=False, separators=(",", ":")).encode()


def decode(payload: bytes, kind: type[M]) -> M:
    """Raises ValueError."""
    # It needs 1 MB, and most nodes never get a question.
    import msgspec

    try:
        return msgspec.json.decode(payload, type=kind)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError(str(error)) from error


def ask(node: Node, peer: str, *words: str) -> Answer | None:
    """None: the peer does not answer."""
    question = Question(os.urandom(8).hex(), *words)
    payload = encode(question)
    with (
        contextlib.suppress(ServiceError, grpc.RpcError, ValueError),
        contextlib.ExitStack() as stack,
    ):
        receiving = gossip_pb2.ReceiveRequest(topic=TOPIC_ANSWERS)
        stream: Any = node.gossip.Receive(receiving, timeout=LIMIT_S + _RECEIPT_S)
        stack.callback(stream.cancel)
        silence = threading.Timer(_RECEIPT_S, stream.cancel)
        stack.callback(silence.cancel)
        silence.start()
        # From now on, no answer is lost.
        stream.initial_metadata()
        request = gossip_pb2.SendRequest(peer=peer, topic=TOPIC_QUESTIONS, payload=payload)
        node.gossip.Send(request, timeout=ANSWER_TIMEOUT_S)
        for message in (each for each in stream if each.source == peer):
            answer = decode(message.payload, Answer)
            if answer.id == question.id:
                silence.cancel()
                if answer.status is not None:
                    return answer
    return None
