"""Requests per second of wrk to nginx over kept connections, compared between two paths."""

from __future__ import annotations

import contextlib
import os
import signal
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from bench.connections import in_turns, pinned
from bench.figures import Row
from bench.plugin import BenchError
from bench.stream import counters
from bench.throughput import TIMEOUT_S, Way, preferred
from tests.waiting import wait_until

CONNECTIONS = 64
PORT = 8080
# A turn is as long as a lease of the fast path, so it has as many renewals as without a pause.
_TURN_S = 0.1
_NGINX = """daemon off; master_process off; user root; pid {folder}/pid; error_log stderr;
events {{ }}
http {{
  access_log off; keepalive_requests 1000000;
  server {{ listen {port}; return 200 "{page}"; }}
}}"""


def compare_requests(measure: str, ours: Way, reference: Way, rounds: int) -> list[Row]:
    """Each round has new processes and connections, which ask for a page of 1 kB."""
    return [in_turns(measure, ours, reference, rounds, _measuring)]


@contextlib.contextmanager
def _measuring(way: Way) -> Iterator[Callable[[], float]]:
    """wrk runs for at least a second, so signals divide its time. Each answer is one segment."""
    url = f"http://{way.service or way.address}:{PORT}/"
    wrk = "wrk", "-t1", f"-c{CONNECTIONS}", f"-d{TIMEOUT_S}s", url
    with _serving(way), pinned(way.client, min(os.sched_getaffinity(0)), *wrk) as client:

        def answers() -> int:
            return counters(way.server, "TcpExt")["TCPOrigDataSent"]

        def rate(seconds: float = _TURN_S) -> float:
            before, began = answers(), time.perf_counter()
            with preferred():
                client.send_signal(signal.SIGCONT)
                time.sleep(seconds)
                client.send_signal(signal.SIGSTOP)
                seconds = time.perf_counter() - began
            if not (count := answers() - before):
                raise BenchError(f"{way.name}: nginx has answered no request")
            return count / seconds

        rate(4 * _TURN_S)
        yield rate


@contextlib.contextmanager
def _serving(way: Way) -> Iterator[None]:
    with tempfile.TemporaryDirectory(prefix="weave-bench.") as folder:
        settings = Path(folder, "nginx.conf")
        settings.write_text(_NGINX.format(folder=folder, port=PORT, page="x" * 1000))
        nginx = "nginx", "-e", "stderr", "-c", str(settings)
        with pinned(way.server, max(os.sched_getaffinity(0)), *nginx):
            wait_until(Path(folder, "pid").exists, TIMEOUT_S)
            yield
