"""The caller's end of a stream: a channel for the generated gRPC stubs."""

from __future__ import annotations

import contextlib
import itertools
from collections import deque
from collections.abc import Callable, Generator
from dataclasses import dataclass
from functools import partial
from typing import IO, Any, Self, cast

import grpc
from google.protobuf.message import DecodeError, Message

from weave.diagnosis.v1.carrier_pb2 import Answer, Question
from weave_cli.carrier import frames
from weave_cli.console.failure import Unusable
from weave_client import Node, NotAnswering
from weave_model.version import VERSION

OLDER = (
    f"its agent is older than this command: upgrade it to {VERSION}, or use the plugin of its "
    "release"
)
_CODES = {code.value[0]: code for code in grpc.StatusCode}


class Broken(Unusable):
    """The stream has ended, or has something else than answers. Its owner may know why."""


@dataclass(frozen=True, slots=True)
class Stream:
    """The way to one node. The viewer needs its `host`. No call gets more than `limit_s`."""

    reader: IO[bytes]
    writer: IO[bytes]
    host: str = ""
    limit_s: float | None = None

    def node(self) -> Node:
        """Returns the node, for one thread. Its calls also raise Unusable."""
        return Node.through(cast("grpc.Channel", _Channel(self)))


class _Failed(grpc.RpcError):
    """A call has failed on the node."""

    def __init__(self, end: Answer.End) -> None:
        super().__init__(end.details)
        self._end = end

    def code(self) -> grpc.StatusCode:
        return _CODES.get(self._end.code, grpc.StatusCode.UNKNOWN)

    def details(self) -> str:
        return self._end.details


class _Responses:
    """The responses of a call, in the form that gRPC gives them."""

    def __init__(self, responses: Generator[Message]) -> None:
        self._responses = responses
        self.cancel = responses.close

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Message:
        return next(self._responses)


class _Channel:
    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self._ids = itertools.count(1)
        # The answers of a watch arrive while its reader makes another call.
        self._arrived: dict[int, deque[Answer]] = {}

    def unary_stream(
        self, method: str, response_deserializer: Callable[[bytes], Message], **_: Any
    ) -> Callable[..., _Responses]:
        call = partial(self._call, method, response_deserializer)
        return lambda request, **options: _Responses(call(request, **options))

    def unary_unary(self, method: str, **options: Any) -> Callable[..., Message]:
        streaming = self.unary_stream(method, **options)

        def call(request: Message, **options: Any) -> Message:
            responses = list(streaming(request, **options))
            if len(responses) != 1:
                raise Broken(f"{method} has {len(responses)} responses")
            return responses[0]

        return call

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self._stream.writer.close()

    def _call(
        self,
        method: str,
        read: Callable[[bytes], Message],
        request: Message,
        timeout: float | None = None,
        *,
        wait_for_ready: bool = False,
    ) -> Generator[Message]:
        question = Question(
            id=next(self._ids),
            method=method,
            request=request.SerializeToString(),
            timeout_s=min(filter(None, [timeout, self._stream.limit_s]), default=0),
            host=self._stream.host,
            wait_for_ready=wait_for_ready,
        )
        if question.ByteSize() > frames.MAX_BYTES:
            raise Unusable(f"a node takes at most {frames.MAX_BYTES >> 20} MiB")
        self._arrived[question.id] = deque()
        try:
            frames.write(self._stream.writer, question)
            while not (answer := self._next(question.id)).HasField("end"):
                if answer.HasField("response"):
                    yield read(answer.response)
        except (EOFError, OSError, DecodeError) as error:
            raise Broken(str(error) or "the connection has ended") from error
        finally:
            del self._arrived[question.id]
        _check(method, answer.end)

    def _next(self, wanted: int) -> Answer:
        while not self._arrived[wanted]:
            answer = frames.read(self._stream.reader, Answer)
            if answer.id in self._arrived:
                self._arrived[answer.id].append(answer)
        return self._arrived[wanted].popleft()


def _check(method: str, end: Answer.End) -> None:
    """Raises what the same call would raise on the node."""
    failed = _Failed(end)
    if end.is_down:
        service = method.removeprefix("/weave.").partition(".")[0]
        raise NotAnswering(f"{service} does not answer: {end.details}", failed.code(), end.details)
    if failed.code() is grpc.StatusCode.UNIMPLEMENTED:
        raise Unusable(OLDER)
    if end.code:
        raise failed
