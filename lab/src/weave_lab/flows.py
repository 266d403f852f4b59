"""Steady echo requests during a fault, and the count of the lost ones."""

from __future__ import annotations

import contextlib
import re
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from weave_lab import echo
from weave_lab.errors import LabError

# A virtual machine without hardware support is slow.
_STOP_TIMEOUT_S = 60.0
_SEQUENCE = re.compile(r"icmp_seq=(\d+) .*time=")
_TRANSMITTED = re.compile(r"(\d+) packets transmitted")


@dataclass(frozen=True, slots=True)
class Flow:
    """Echo requests from the network namespace `source` to the address of `target`."""

    source: str
    target: str
    # The start of a command line that runs a program in the source.
    enter: Sequence[str]
    address: str
    environment: Mapping[str, str] | None = None


@dataclass(frozen=True, slots=True)
class FlowCount:
    """The numbers of sent and lost packets of one flow."""

    source: str
    target: str
    sent: int
    lost: int
    # Longest run of packets without an answer, in packets.
    longest_gap: int


@contextlib.contextmanager
def sending(
    flows: Sequence[Flow], interval_s: float, late_s: float
) -> Iterator[Callable[[], list[FlowCount]]]:
    """Sends the flows during the block, which begins when each has sent its first packet.

    Call the yielded function once, to stop and count. It waits up to `late_s` for the last answers.
    Raises LabError if a flow does not start, or if none of its packets came back.
    """
    with contextlib.ExitStack() as stack:
        senders = [
            (flow, stack.enter_context(run_sender(flow, interval_s, late_s))) for flow in flows
        ]
        for flow, sender in senders:
            assert sender.stdout is not None
            if (line := sender.stdout.readline().strip()) != echo.STARTED:
                output = f"{line}\n{sender.stdout.read()}".strip()
                raise LabError(f"{flow.source} cannot send to {flow.target}: {output[-200:]}")
        yield lambda: _stop(senders)


@contextlib.contextmanager
def run_sender(flow: Flow, interval_s: float, late_s: float) -> Iterator[subprocess.Popen[str]]:
    """The process that sends one flow, until its input is closed or the block ends."""
    program = [sys.executable, "-I", "-m", echo.__name__]
    with subprocess.Popen(
        [*flow.enter, *program, flow.address, f"{interval_s:g}", f"{late_s:g}"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        env=flow.environment,
        text=True,
    ) as sender:
        try:
            yield sender
        finally:
            sender.kill()


def _stop(senders: Sequence[tuple[Flow, subprocess.Popen[str]]]) -> list[FlowCount]:
    # All flows end at the same time.
    for _, sender in senders:
        assert sender.stdin is not None
        sender.stdin.close()
        sender.stdin = None
    return [
        count(flow.source, flow.target, sender.communicate(timeout=_STOP_TIMEOUT_S)[0])
        for flow, sender in senders
    ]


def count(source: str, target: str, output: str) -> FlowCount:
    """Reads the output of ping. The last packet may still be on its way and
    does not count as lost."""
    received = {int(number) for number in _SEQUENCE.findall(output)}
    transmitted = _TRANSMITTED.search(output)
    if not received or transmitted is None:
        raise LabError(f"no packet came back from {target} to {source}: {output.strip()[-200:]}")
    sent = int(transmitted[1])
    expected = range(1, max(sent, max(received) + 1))
    longest_gap = gap = 0
    for number in expected:
        gap = 0 if number in received else gap + 1
        longest_gap = max(longest_gap, gap)
    lost = sum(number not in received for number in expected)
    return FlowCount(source, target, sent, lost, longest_gap)
