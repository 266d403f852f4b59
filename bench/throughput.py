"""TCP between pods compared with a kernel that is configured by hand, in alternating bursts.

The connections of both paths share one sender and one receiver process, each pinned to a core.
Otherwise the scheduler's choice of cores matters more than the path.
"""

from __future__ import annotations

import contextlib
import json
import math
import os
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.ends import CONGESTION_CONTROL
from bench.figures import Row, quartiles
from bench.plugin import BenchError

FLOOR = 0.8
PORT = 5201
ENDS = Path(__file__).with_name("ends.py")
TIMEOUT_S = 30
# At least a tenth of a second. This is longer than any slow start, and shorter than most
# other work of the machine.
BURST = 256 << 20
# Requests of one byte in a row. Few, because the speed of a virtual core changes within a second.
TURNS = 250
CHUNK = memoryview(bytes(1 << 20))
# The load of other programs often lasts as long as some of these bursts.
BURSTS_A_ROUND = 10
_UDP_ASSURED_S = 2.5
# By then a busy TCP connection has the fast path, if its nodes have one.
_ADMITTED_S = 0.1


@dataclass(frozen=True, slots=True)
class Way:
    """A connection to measure: commands that lead to both ends, and the server's address."""

    name: str
    server: Sequence[str]
    client: Sequence[str]
    address: str
    port: int = PORT
    burst: int = BURST
    # Of a Service that leads to the server. Empty: clients use the server's own address.
    service: str = ""
    # Only `compare_turns` also takes "udp".
    protocol: str = "tcp"
    congestion_control: str = CONGESTION_CONTROL
    # The longest time for a whole burst.
    patience_s: float = math.inf


class Stalled(BenchError):
    """A burst did not arrive in time."""

    def __init__(self, way: str) -> None:
        super().__init__(f"a burst through {way} did not arrive in time")
        self.way = way


def compare(
    measure: str,
    ours: Way,
    reference: Way,
    rounds: int,
    tell: Callable[[str], None],
    floor: float = FLOOR,
) -> list[Row]:
    """The medians of the bursts.

    The ratio is the median of the ratios of two consecutive bursts. The load of the machine changes
    all the time, and affects both in the same way.

    Raises BenchError, also if the devices of the pods differ.
    """
    _must_be_alike(ours, reference)
    rates: dict[str, list[float]] = {ours.name: [], reference.name: []}
    for number in range(rounds):
        # One connection can stay a tenth faster than another on the same path.
        with (
            _connected(ours) as mine,
            _connected(reference) as theirs,
            preferred(),
            _answering("drain", ours.burst, mine, theirs) as drain,
        ):
            ends = {ours.name: mine, reference.name: theirs}
            for name in ends if number % 2 else reversed(ends):
                _rate(ends[name], drain, ours.burst)
            time.sleep(_ADMITTED_S)
            for _ in range(BURSTS_A_ROUND):
                for name in ends if len(rates[ours.name]) % 2 else reversed(ends):
                    rates[name].append(_rate(ends[name], drain, ours.burst))
        tell(f"  {number + 1} of {rounds}")
    ratios = [a / b for a, b in zip(rates[ours.name], rates[reference.name], strict=True)]
    return [
        Row(
            f"{measure} against {reference.name}",
            f"{statistics.median(rates[ours.name]):.2f} Gbit/s",
            f"{statistics.median(rates[reference.name]):.2f} Gbit/s",
            statistics.median(ratios),
            floor,
            is_at_least=True,
            spread=quartiles(ratios),
        )
    ]


def compare_turns(
    measure: str, ours: Way, reference: Way, rounds: int, tell: Callable[[str], None], floor: float
) -> list[Row]:
    """The medians of the time between a request of one byte and its answer, as in `compare`."""
    mine, theirs = turn_times(ours, reference, rounds, tell)
    ratios = [a / b for a, b in zip(mine, theirs, strict=True)]
    medians = [f"{statistics.median(t) * 1e6:.1f} us" for t in (mine, theirs)]
    name = f"{measure} against {reference.name}"
    return [
        Row(
            name, medians[0], medians[1], statistics.median(ratios), floor, spread=quartiles(ratios)
        )
    ]


def turn_times(
    ours: Way, reference: Way, rounds: int, tell: Callable[[str], None]
) -> tuple[list[float], list[float]]:
    """The mean time of a turn in each burst of both ways, in seconds."""
    _must_be_alike(ours, reference)
    times: dict[str, list[float]] = {ours.name: [], reference.name: []}
    for number in range(rounds):
        # As in `compare`, a single connection and process would decide the whole figure.
        with (
            _connected(ours) as mine,
            _connected(reference) as theirs,
            preferred(),
            _answering("echo", TURNS, mine, theirs) as echo,
        ):
            ends = {ours.name: mine, reference.name: theirs}
            # Connection tracking calls a UDP connection assured only after two seconds.
            warm = time.monotonic() + (_UDP_ASSURED_S if ours.protocol == "udp" else _ADMITTED_S)
            while time.monotonic() < warm:
                for each in ends.values():
                    _turn(each, echo)
            for _ in range(BURSTS_A_ROUND):
                for name in ends if len(times[ours.name]) % 2 else reversed(ends):
                    times[name].append(_turn(ends[name], echo))
        tell(f"  {number + 1} of {rounds}")
    return times[ours.name], times[reference.name]


@contextlib.contextmanager
def preferred() -> Iterator[None]:
    """Gives this process and those that it starts priority over other programs of the machine."""
    before = os.getpriority(os.PRIO_PROCESS, 0)
    os.setpriority(os.PRIO_PROCESS, 0, -20)
    try:
        yield
    finally:
        os.setpriority(os.PRIO_PROCESS, 0, before)


@dataclass(frozen=True, slots=True)
class _Ends:
    client: socket.socket
    server: socket.socket
    name: str
    patience_s: float = math.inf


def _rate(ends: _Ends, drain: subprocess.Popen[str], burst: int) -> float:
    """The rate of one burst in Gbit/s, until the receiver has all bytes."""
    assert drain.stdin
    began = time.perf_counter()
    try:
        drain.stdin.write(f"{ends.server.fileno()}\n")
        drain.stdin.flush()
        for _ in range(burst // len(CHUNK)):
            _limit(ends, began)
            ends.client.sendall(CHUNK)
        _limit(ends, began)
        answer = ends.client.recv(1)
    except TimeoutError as error:
        raise Stalled(ends.name) from error
    except OSError as error:
        raise BenchError(f"a burst through {ends.name} did not arrive: {error}") from error
    if not answer:
        raise BenchError("the receiver of the bursts has ended")
    return burst * 8 / (time.perf_counter() - began) / 1e9


def _limit(ends: _Ends, began: float) -> None:
    """A connection that carries a little now and then would never reach the timeout of a call."""
    if math.isfinite(ends.patience_s):
        left_s = began + ends.patience_s - time.perf_counter()
        if left_s <= 0:
            raise TimeoutError
        ends.client.settimeout(left_s)


def _turn(ends: _Ends, echo: subprocess.Popen[str]) -> float:
    """The mean time of one turn in seconds."""
    assert echo.stdin
    echo.stdin.write(f"{ends.server.fileno()}\n")
    echo.stdin.flush()
    # The other process has read the line before the clock starts.
    ends.client.sendall(b".")
    ends.client.recv(1)
    began = time.perf_counter()
    for _ in range(TURNS - 1):
        ends.client.sendall(b".")
        if not ends.client.recv(1):
            raise BenchError("the other end of the turns has ended")
    return (time.perf_counter() - began) / (TURNS - 1)


@contextlib.contextmanager
def _connected(way: Way) -> Iterator[_Ends]:
    """Both ends of a connection of one path, each created in its own
    namespace. Raises BenchError."""
    with _open(way, "listen") as listening:
        listening.settimeout(TIMEOUT_S)
        with _open(way, "connect") as client:
            client.settimeout(TIMEOUT_S)
            with _accepted(listening, client) as server:
                server.setblocking(True)
                yield _Ends(client, server, way.name, way.patience_s)


def _accepted(listening: socket.socket, client: socket.socket) -> socket.socket:
    """The server's end of a connection."""
    if listening.type == socket.SOCK_DGRAM:
        client.send(b".")
        listening.connect(listening.recvfrom(1)[1])
        return listening.dup()
    server, _ = listening.accept()
    for end in (client, server):
        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return server


def _open(way: Way, role: str) -> socket.socket:
    is_server = role == "listen"
    ours, theirs = socket.socketpair()
    with ours, theirs:
        given = str(theirs.fileno())
        command = [
            *(way.server if is_server else way.client),
            sys.executable,
            str(ENDS),
            "open",
            given,
            role,
            way.protocol,
            way.address if is_server else way.service or way.address,
            str(way.port),
            way.congestion_control,
        ]
        done = subprocess.run(
            command,
            pass_fds=[theirs.fileno()],
            capture_output=True,
            text=True,
            timeout=2 * TIMEOUT_S,
            check=False,
        )
        if done.returncode:
            raise BenchError(f"{way.name}: {done.stderr.strip()}")
        _, (descriptor,), _, _ = socket.recv_fds(ours, 1, 1)
        return socket.socket(fileno=descriptor)


@contextlib.contextmanager
def _answering(role: str, amount: int, *ends: _Ends) -> Iterator[subprocess.Popen[str]]:
    descriptors = [end.server.fileno() for end in ends]
    process = subprocess.Popen(
        [sys.executable, str(ENDS), role, str(amount), *map(str, descriptors)],
        pass_fds=descriptors,
        stdin=subprocess.PIPE,
        text=True,
    )
    cores = os.sched_getaffinity(0)
    try:
        os.sched_setaffinity(0, {min(cores)})
        os.sched_setaffinity(process.pid, {max(cores)})
        yield process
    finally:
        os.sched_setaffinity(0, cores)
        process.kill()
        process.communicate()


def _must_be_alike(*ways: Way) -> None:
    """Raises BenchError if the sizes of packets or batches differ, because the figures
    could not be compared."""
    devices = {
        (device["mtu"], device["gso_max_size"], device["gro_max_size"])
        for way in ways
        for end in (way.server, way.client)
        for device in _eth0(end)
    }
    if len(devices) != 1:
        raise BenchError(f"MTU, GSO and GRO of the pods differ: {sorted(devices)}")


def _eth0(end: Sequence[str]) -> list[dict[str, Any]]:
    command = [*end, "ip", "-details", "-json", "link", "show", "dev", "eth0"]
    done = subprocess.run(command, capture_output=True, check=True, timeout=10)
    found: list[dict[str, Any]] = json.loads(done.stdout)
    return found
