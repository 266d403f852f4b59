"""Asks the nodes through the pods of `web.viewer`, for users who may not exec in an agent."""

from __future__ import annotations

import queue
import re
import socket
import threading
from collections.abc import Callable, Sequence

from weave_cli.carrier.channel import Broken, Stream
from weave_cli.console.failure import Unusable
from weave_cli.sources.kubectl import Kubectl
from weave_cli.viewer import PORT
from weave_client import Node

_FORWARDING = re.compile(r"Forwarding from 127\.0\.0\.1:(\d+)")
# The viewer keeps the time limit itself, because kubectl ends all its connections if one is cut.
# This is for a viewer that hangs.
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

    def ask[V](self, host: str, question: Callable[[Node], V], limit_s: float | None) -> V:
        """Asks the node with this address. Raises Unusable, and what `question` raises."""
        address = "127.0.0.1", self._local_port()
        try:
            with (
                socket.create_connection(address, limit_s and limit_s + _MARGIN_S) as connection,
                connection.makefile("rb") as reader,
                Stream(reader, connection.makefile("wb"), host, limit_s).node() as node,
            ):
                return question(node)
        except (Broken, ConnectionRefusedError) as error:
            raise Unusable(
                f"the viewer does not answer, or is older than this command: {error}"
            ) from error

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
