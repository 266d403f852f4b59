"""Asks the nodes through the pods of `web.viewer`, for users who may not exec in an agent."""

from __future__ import annotations

import queue
import re
import socket
import threading
from collections.abc import Callable, Sequence

import msgspec

from weave_cli.console.failure import Unusable
from weave_cli.sources.kubectl import Done, Kubectl, OnLine
from weave_cli.viewer.messages import MAX_QUESTION_BYTES, PORT, Part, Question, line

_FORWARDING = re.compile(r"Forwarding from 127\.0\.0\.1:(\d+)")
# The viewer keeps the time limit itself. This is for a viewer that hangs.
_MARGIN_S = 10


class NoAccess(Unusable):
    """This user can ask no node: neither by exec nor through the viewer."""


class Viewer:
    """One `kubectl port-forward` for all questions. Any thread may ask.

    `find` returns the words for each pod that is ready.
    """

    def __init__(
        self, kubectl: Kubectl, find: Callable[[], Sequence[Sequence[str]]], timeout_s: int
    ) -> None:
        self._kubectl = kubectl
        self._find = find
        self._timeout_s = timeout_s
        self._turn = threading.Lock()
        self._port: int | str | None = None

    def weave(self, host: str, words: Sequence[str], stdin: str, on_line: OnLine | None) -> Done:
        """Runs the command for the node with this address. Raises Unusable."""
        question = line(Question(host, list(words), stdin, 0 if on_line else self._timeout_s))
        if len(question) > MAX_QUESTION_BYTES:
            raise Unusable(f"the viewer takes at most {MAX_QUESTION_BYTES >> 20} MiB of input")
        address = "127.0.0.1", self._local_port()
        limit_s = None if on_line else self._timeout_s + _MARGIN_S
        try:
            with socket.create_connection(address, limit_s) as connection:
                connection.sendall(question)
                return _read(connection, on_line)
        except (OSError, msgspec.DecodeError) as error:
            raise Unusable(f"the viewer does not answer: {error}") from error

    def _local_port(self) -> int:
        with self._turn:
            if self._port is None:
                self._port = "no viewer is ready: the chart value web.viewer=true starts it"
                for pod in self._find():
                    self._port = self._forward(pod)
                    if isinstance(self._port, int):
                        break
            if isinstance(self._port, str):
                raise NoAccess(self._port)
            return self._port

    def _forward(self, pod: Sequence[str]) -> int | str:
        """The local port, or why there is none. kubectl runs until the plugin ends."""
        outcome: queue.Queue[int | str] = queue.Queue()
        has_begun = threading.Event()

        def on_line(text: str) -> None:
            if found := _FORWARDING.match(text):
                has_begun.set()
                outcome.put(int(found[1]))

        def run() -> None:
            words = "port-forward", *pod, "--address=127.0.0.1", f":{PORT}"
            try:
                self._kubectl.run(*words, on_line=on_line)
            except Unusable as error:
                outcome.put(str(error))
                if has_begun.is_set():
                    # The next question gets a new one.
                    with self._turn:
                        self._port = None

        threading.Thread(target=run, daemon=True).start()
        try:
            return outcome.get(timeout=self._timeout_s)
        except queue.Empty:
            return f"kubectl port-forward: no answer in {self._timeout_s} s"


def _read(connection: socket.socket, on_line: OnLine | None) -> Done:
    out: list[str] = []
    err: list[str] = []
    with connection.makefile("rb") as lines:
        for data in lines:
            part = msgspec.json.decode(data, type=Part)
            err.append(part.err)
            for text in part.out.splitlines(keepends=True):
                (on_line or out.append)(text)
            if part.status is not None:
                return Done(part.status, "".join(out), "".join(err))
    raise Unusable("the connection to the viewer has ended")
