"""The node's end of a stream: it makes each call that arrives, and sends the answers back."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Iterable, Iterator
from typing import IO, Any

import grpc
from google.protobuf.message import DecodeError

from weave.diagnosis.v1.carrier_pb2 import Answer, Question
from weave_cli.carrier import frames
from weave_client.channels import Channels
from weave_client.errors import NotAnswering, ServiceError

# It returns the responses. It raises grpc.RpcError or ServiceError.
type Call = Callable[[Question], Iterable[bytes]]

# A caller has one call and one watch at a time. The rest are watches that it has left.
_MAX_CALLS = 16


def serve(reader: IO[bytes], writer: IO[bytes], call: Call) -> None:
    """Returns at the end of the input. Calls may still run then, so the process must exit."""
    turn, room = threading.Lock(), threading.Semaphore(_MAX_CALLS)

    def send(answer: Answer) -> None:
        with turn, contextlib.suppress(OSError, ValueError):
            frames.write(writer, answer)

    def work(question: Question) -> None:
        for answer in _answers(question, call):
            send(answer)
        room.release()

    with contextlib.suppress(EOFError, OSError, DecodeError):
        while True:
            question = frames.read(reader, Question)
            if room.acquire(blocking=False):
                threading.Thread(target=work, args=(question,), daemon=True).start()
            else:
                send(ended(question, grpc.StatusCode.RESOURCE_EXHAUSTED, "too many calls at once"))


def forward(channels: Channels[grpc.Channel], question: Question) -> Iterable[bytes]:
    """Passes a call on to its service, whose name is a part of that of the method."""
    service = question.method.removeprefix("/weave.").partition(".")[0]
    # On the wire, a call with one response is a short stream.
    call: Any = channels[service].unary_stream(question.method)
    responses: Iterable[bytes] = call(
        question.request, timeout=question.timeout_s or None, wait_for_ready=question.wait_for_ready
    )
    return responses


def ended(question: Question, code: grpc.StatusCode, details: str = "") -> Answer:
    """Returns the last answer of a call."""
    return Answer(id=question.id, end=Answer.End(code=code.value[0], details=details))


def _answers(question: Question, call: Call) -> Iterator[Answer]:
    try:
        for response in call(question):
            yield Answer(id=question.id, response=response)
        last = ended(question, grpc.StatusCode.OK)
    except grpc.RpcError as error:
        failed: Any = error
        last = ended(question, failed.code(), failed.details() or "")
    except ServiceError as error:
        last = ended(question, error.code, error.reason)
        last.end.is_down = isinstance(error, NotAnswering)
    except Exception as error:  # noqa: BLE001 - the RPC boundary
        last = ended(question, grpc.StatusCode.INTERNAL, f"{type(error).__name__}: {error}")
    yield last
