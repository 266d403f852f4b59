"""Serves the questions of `kubectl weave`: `python -m weave_cli.viewer CERTIFICATES [PORT]`.

Each question gets a process of its own, which gives its memory back and ends with its connection.
"""

from __future__ import annotations

import contextlib
import io
import os
import signal
import socket
import socketserver
import sys
import threading
from collections.abc import Callable
from functools import partial
from multiprocessing.connection import wait
from typing import Any, NoReturn

import msgspec

from weave_cli.viewer.answering import answer
from weave_cli.viewer.messages import MAX_QUESTION_BYTES, PORT, Part, Question, line

# A question comes with its connection.
_QUESTION_S = 10.0
# Each question is a process, so this bounds the memory.
_MAX_QUESTIONS = 48
_LONGEST_LIMIT_S = 3600


class _Stream(io.TextIOBase):
    """Stands in for the standard output or error."""

    def __init__(self, send: Callable[[str], None]) -> None:
        self._send = send

    def write(self, text: str) -> int:
        self._send(text)
        return len(text)


class _Conversation:
    """One connection, in its own process."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._turn = threading.RLock()

    def run(self, certificates: str) -> NoReturn:
        question = self._read()
        print(f"asked {question.host!r}: {question.words!r}"[:300], flush=True)
        threading.Thread(target=self._leash, args=(question.timeout_s,), daemon=True).start()
        sys.stdin = io.TextIOWrapper(io.BytesIO(question.stdin.encode()))
        with (
            contextlib.redirect_stdout(_Stream(lambda text: self._send(Part(out=text)))),
            contextlib.redirect_stderr(_Stream(lambda text: self._send(Part(err=text)))),
        ):
            self._end(Part(status=answer(question, certificates)))

    def _read(self) -> Question:
        self._connection.settimeout(_QUESTION_S)
        try:
            data = self._connection.makefile("rb").readline(MAX_QUESTION_BYTES)
            question = msgspec.json.decode(data, type=Question)
        except (OSError, ValueError, msgspec.DecodeError, RecursionError) as error:
            self._end(Part(err=f"the viewer cannot read the question: {error}\n", status=2))
        self._connection.settimeout(None)
        return question

    def _leash(self, timeout_s: int) -> None:
        """The time limit is kept here: kubectl ends all its connections if one is cut."""
        limit_s = max(1, min(timeout_s, _LONGEST_LIMIT_S)) if timeout_s else None
        # The plugin sends nothing more, so this is the end of the connection.
        if wait([self._connection], limit_s):
            os._exit(0)
        self._end(Part(err=f"no answer in {limit_s} s\n", status=2))

    def _send(self, part: Part) -> None:
        with self._turn, contextlib.suppress(OSError):
            self._connection.sendall(line(part))

    def _end(self, last: Part) -> NoReturn:
        with self._turn:
            self._send(last)
            os._exit(0)


class _Server(socketserver.ForkingTCPServer):
    allow_reuse_address = True
    block_on_close = False
    request_queue_size = 128
    max_children = _MAX_QUESTIONS


def _converse(certificates: str, connection: socket.socket, *_: Any) -> NoReturn:
    _Conversation(connection).run(certificates)


def main(certificates: str, port: str = str(PORT)) -> None:
    """Runs until SIGTERM. It opens no gRPC channel itself: those do not survive a fork."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    with _Server(("127.0.0.1", int(port)), partial(_converse, certificates)) as server:
        print(f"answering questions on 127.0.0.1:{server.server_address[1]}", flush=True)
        server.serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
