"""Sends packets through a lab and counts them: reachability, loss over time, bulk transfer."""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from weave_lab import flows
from weave_lab.errors import LabError
from weave_lab.flows import FlowCount, sending
from weave_lab.pods import Pod

_PING_WAIT_S = 3
_TRANSFER_PORT = 8080
# A virtual machine without hardware support is slow.
_STOP_TIMEOUT_S = 60.0
_TALK_PORT = 8081
# Longer than the silence after which the other side ends the connection.
_TALK_TIMEOUT_S = 20.0


def unreachable_pairs(pods: Sequence[Pod]) -> list[tuple[Pod, Pod]]:
    """Pings all ordered pairs at once, with one packet each. Returns the
    pairs without an answer."""
    pairs = [(source, target) for source in pods for target in pods if source != target]
    pings = [
        (pair, pair[0].spawn(["ping", "-n", "-c1", f"-W{_PING_WAIT_S}", address]))
        for pair in pairs
        for address in pair[1].addresses
    ]
    failed = []
    for pair, ping in pings:
        with ping:
            ping.communicate()
        if ping.returncode != 0 and pair not in failed:
            failed.append(pair)
    return failed


def flowing(
    pairs: Sequence[tuple[Pod, Pod]], interval_s: float, late_s: float = 2.0
) -> contextlib.AbstractContextManager[Callable[[], list[FlowCount]]]:
    """Pings these pairs during the block. See `flows.sending`."""
    return sending([_flow(near, far) for near, far in pairs], interval_s, late_s)


def _flow(near: Pod, far: Pod) -> flows.Flow:
    return flows.Flow(_label(near), _label(far), near.enter(), far.address, near.node.environment())


@dataclass(frozen=True, slots=True)
class Transfer:
    """A complete download."""

    size: int
    seconds: float
    sha256: str

    @property
    def gbit_per_s(self) -> float:
        """Rate of the payload."""
        return self.size * 8 / self.seconds / 1e9


def transfer(server: Pod, client: Pod, size: int) -> Transfer:
    """Downloads `size` bytes over HTTP. Raises LabError unless all bytes arrive unchanged."""
    python = [sys.executable, "-I", "-m", "weave_lab.transfer"]
    serving = server.spawn([*python, "serve", str(_TRANSFER_PORT), str(size)])
    try:
        assert serving.stdout is not None
        line = serving.stdout.readline()
        if not line.startswith("{"):
            raise LabError(f"the server in {_label(server)} failed: {line.strip()}")
        sent = json.loads(line)
        done = client.exec([*python, "fetch", f"http://{server.address}:{_TRANSFER_PORT}/"])
        if done.returncode != 0:
            reason = done.stderr.strip().splitlines()[-1:]
            raise LabError(f"{_label(client)} cannot download from {_label(server)}: {reason}")
        got = json.loads(done.stdout)
    finally:
        serving.kill()
        serving.communicate()
    if (got["bytes"], got["sha256"]) != (size, sent["sha256"]):
        raise LabError(f"{got['bytes']} bytes with SHA-256 {got['sha256']} arrived, not {sent}")
    return Transfer(size, got["seconds"], got["sha256"])


@dataclass(frozen=True, slots=True)
class TalkCount:
    """The answers of a connection. `error` is empty unless it broke."""

    exchanges: int
    longest_s: float
    error: str


class Talk:
    """A TCP connection between two pods with constant traffic, until it is stopped."""

    def __init__(self, server: Pod, client: Pod) -> None:
        python = [sys.executable, "-I", "-m", "weave_lab.steady_traffic"]
        self._serving = server.spawn([*python, "serve", str(_TALK_PORT)])
        self._asking: subprocess.Popen[str] | None = None
        try:
            self._expect(self._serving, "listening")
            self._asking = subprocess.Popen(
                [*client.enter(), *python, "ask", server.address, str(_TALK_PORT)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                env=client.node.environment(),
            )
            self._expect(self._asking, "connected")
        except BaseException:
            self.abandon()
            raise

    def stop(self) -> TalkCount:
        """Ends the connection and counts."""
        assert self._asking is not None
        said, _ = self._asking.communicate(timeout=_TALK_TIMEOUT_S)
        self.abandon()
        return TalkCount(**json.loads(said))

    def abandon(self) -> None:
        """Ends it without counting. Idempotent."""
        for process in (self._serving, self._asking):
            if process is not None:
                process.kill()
                process.wait(_STOP_TIMEOUT_S)
                for pipe in (process.stdin, process.stdout):
                    if pipe is not None:
                        pipe.close()

    @staticmethod
    def _expect(process: subprocess.Popen[str], word: str) -> None:
        assert process.stdout is not None
        line = process.stdout.readline().strip()
        if line != word:
            raise LabError(f"a connection between two pods did not begin: {line}")


def _label(pod: Pod) -> str:
    return f"{pod.node.name}/{pod.name}"
