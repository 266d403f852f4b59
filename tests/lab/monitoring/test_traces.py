"""A collector receives traces. The trace of an ADD contains spans of all services."""

from __future__ import annotations

import contextlib
import json
import os
import queue
import subprocess
import sys
import threading
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest

from tests.lab.faults.scene import add_pod, lab_with_npc
from tests.otlp import Received, whole_add
from weave_lab import LabSpec, Node

pytestmark = pytest.mark.lab

COLLECTOR = "127.0.0.1:4317"
TRIES = 10
# Services send their spans within the delay below.
WAIT_S = 5
ROOT = Path(__file__).parents[3]
# Services send spans in batches. By default they wait 5 s for a full one.
ENVIRONMENT = {
    "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{COLLECTOR}",
    "OTEL_BSP_SCHEDULE_DELAY": "200",
    "EXPECT_NPC": "true",
}


@pytest.fixture
def node() -> Iterator[Node]:
    spec = LabSpec(
        name=f"t-traces-{os.getpid()}", nodes=1, host="kubernetes", environment=ENVIRONMENT
    )
    with lab_with_npc(spec) as lab:
        yield lab.node("n1")


@pytest.fixture
def arriving(node: Node) -> Iterator[queue.SimpleQueue[Received]]:
    """The spans that a collector on the loopback device of the node gets, as they arrive."""
    enter = ["nsenter", f"--net=/proc/{node.holder.pid}/ns/net", "--"]
    command = [*enter, sys.executable, "-m", "tests.otlp", COLLECTOR]
    spans: queue.SimpleQueue[Received] = queue.SimpleQueue()
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        assert process.stdout.readline() == "listening\n"
        reader = threading.Thread(target=pump, args=(process.stdout, spans))
        reader.start()
        yield spans
        process.kill()
        reader.join()


def pump(lines: Iterable[str], spans: queue.SimpleQueue[Received]) -> None:
    for line in lines:
        # The collector may be killed in the middle of its last line.
        if line.endswith("\n"):
            spans.put(Received(**json.loads(line)))


def add_until_one_is_whole(node: Node, arriving: queue.SimpleQueue[Received]) -> list[Received]:
    """The spans of one complete ADD.

    Services that had spans before the collector started retry after a few seconds. Spans of that
    time are lost.
    """
    seen: list[Received] = []
    for number in range(TRIES):
        add_pod(node, f"traced{number}", "traced")
        end = time.monotonic() + WAIT_S
        with contextlib.suppress(queue.Empty):
            while True:
                seen.append(arriving.get(timeout=max(0.0, end - time.monotonic())))
                if found := whole_add(seen):
                    return found
    raise AssertionError(f"no ADD of {TRIES} arrived whole: {seen}")


def test_add_creates_one_trace_through_all_services(
    node: Node, arriving: queue.SimpleQueue[Received]
) -> None:
    spans = add_until_one_is_whole(node, arriving)

    by_id = {span.span: span for span in spans}
    (root,) = (span for span in spans if not span.parent)
    callers = {
        (span.service, span.name): by_id[span.parent].service for span in spans if span is not root
    }
    assert (root.service, root.name) == ("cni-shim", "CNI ADD")
    assert callers["ipam", "/weave.ipam.v1.Ipam/Allocate"] == "cni-shim"
    assert callers["router", "/weave.router.v1.Router/Prepare"] == "cni-shim"
    assert callers["npc", "/weave.npc.v1.Npc/Admit"] == "cni-shim"
