"""A TCP stream between two pods, and its retransmissions while the nodes change something."""

from __future__ import annotations

import contextlib
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence

from bench.figures import Row
from bench.plugin import BenchError
from bench.throughput import Way
from tests.waiting import wait_until

_LONGEST_S = 600
_START_S = 60
# The slow start is over after so many segments.
_FIRST_SEGMENTS = 500


def retransmissions(way: Way, mbit: int, switch: Callable[[], None]) -> Row:
    """Counts during `switch`, and then for the same time without it: a slow machine causes
    retransmissions, too. Raises BenchError."""
    with _streaming(way, mbit):
        began, before = time.monotonic(), _segments(way)
        switch()
        seconds, after = time.monotonic() - began, _segments(way)
        time.sleep(seconds)
        later = _segments(way)
    (repeated, sent, spurious), (repeated_later, sent_later, _) = (
        [new[name] - old[name] for name in ("RetransSegs", "OutSegs", "TCPDSACKRecvSegs")]
        for old, new in ((before, after), (after, later))
    )
    if not sent_later:
        raise BenchError("the TCP stream did not survive the switch")
    return Row(
        f"TCP retransmissions in this switch of {seconds:.0f} s, at {mbit} Mbit/s",
        f"{repeated} of {sent} segments; {spurious} arrived twice",
        f"{repeated_later} of {sent_later} without a switch",
        repeated,
    )


def _segments(way: Way) -> dict[str, int]:
    """The receiver reports segments that arrived twice (RFC 2883). They were late, but not lost."""
    return counters(way.client, "Tcp", "TcpExt")


def counters(enter: Sequence[str], *protocols: str) -> dict[str, int]:
    """The kernel's SNMP counters, by name. `enter` is the command that leads to a pod."""
    command = [*enter, "cat", "/proc/net/snmp", "/proc/net/netstat"]
    lines = subprocess.check_output(command, text=True).splitlines()
    found: dict[str, int] = {}
    for protocol in protocols:
        names, values = (line.split()[1:] for line in lines if line.startswith(f"{protocol}:"))
        found |= zip(names, map(int, values), strict=True)
    return found


@contextlib.contextmanager
def _streaming(way: Way, mbit: int) -> Iterator[None]:
    with contextlib.ExitStack() as stack:

        def iperf(enter: Sequence[str], *options: str) -> subprocess.Popen[bytes]:
            command = [*enter, "iperf3", "-i0", "--forceflush", *options]
            process = stack.enter_context(
                subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
            )
            stack.callback(process.kill)
            return process

        serving = iperf(way.server, "-s", "-1")
        assert serving.stdout is not None
        serving.stdout.readline()
        # Writes of this size make about twenty bursts a second.
        steady = ["-b", f"{mbit}M", "-l", f"{6 * mbit}K", "--pacing-timer", "10000"]
        iperf(way.client, "-c", way.address, "-C", "cubic", "-t", str(_LONGEST_S), *steady)
        wait_until(lambda: counters(way.client, "Tcp")["OutSegs"] > _FIRST_SEGMENTS, _START_S)
        yield
