"""Requests per second of wrk to nginx over kept connections, compared between two paths."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from bench.connections import compare_rates
from bench.figures import Row
from bench.plugin import BenchError
from bench.throughput import TIMEOUT_S, Way, preferred
from tests.waiting import wait_until

CONNECTIONS = 64
_PORT = 8080
_NGINX = """daemon off; master_process off; user root; pid {folder}/pid; error_log stderr;
events {{ }}
http {{
  access_log off; keepalive_requests 1000000;
  server {{ listen {port}; return 200 "{page}"; }}
}}"""


def compare_requests(measure: str, ours: Way, reference: Way, pairs: int) -> list[Row]:
    """Each run of wrk opens its connections and asks for a page of 1 kB for a second."""
    with _serving(ours), _serving(reference):
        return [compare_rates(measure, ours, reference, pairs, _rate)]


def _rate(way: Way) -> float:
    url = f"http://{way.service or way.address}:{_PORT}/"
    wrk = [*_pinned(way.client, min(os.sched_getaffinity(0))), "wrk", "-t1", f"-c{CONNECTIONS}"]
    with preferred():
        output = subprocess.check_output([*wrk, "-d1s", url], text=True, timeout=TIMEOUT_S)
    found = re.search(r"Requests/sec: +([\d.]+)", output)
    if not found or "errors" in output or "Non-2xx" in output:
        raise BenchError(f"{way.name}: requests have failed: {output}")
    return float(found[1])


@contextlib.contextmanager
def _serving(way: Way) -> Iterator[None]:
    with tempfile.TemporaryDirectory(prefix="weave-bench.") as folder:
        settings = Path(folder, "nginx.conf")
        settings.write_text(_NGINX.format(folder=folder, port=_PORT, page="x" * 1000))
        nginx = [*_pinned(way.server, max(os.sched_getaffinity(0))), "nginx", "-e", "stderr"]
        with preferred():
            process = subprocess.Popen([*nginx, "-c", str(settings)])
        try:
            wait_until(Path(folder, "pid").exists, TIMEOUT_S)
            yield
        finally:
            process.kill()
            process.wait()


def _pinned(enter: Sequence[str], core: int) -> list[str]:
    return [*enter, "taskset", "--cpu-list", str(core)]
