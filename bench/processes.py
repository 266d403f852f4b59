"""Memory, CPU time and cold start of a node's services."""

from __future__ import annotations

import time
from collections.abc import Sequence
from pathlib import Path

from bench.figures import Row
from weave_lab import LabError, Node
from weave_lab.cold_start import cold_start_s
from weave_lab.services import SERVICES, Service

IDLE_PODS = 20
# Long enough for several rounds of all periodic work.
IDLE_S = 40
# After this time no earlier work is left: a released address stays in quarantine for a minute, and
# its end is written to disk.
SETTLE_S = 65
# Nothing listens on this address, so the exporters are loaded, fill their buffers and retry.
_EXPORTERS = {"OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:4317"}


def pss_mb(pid: int) -> float:
    """Proportional set size of a process in MB (kernel: Documentation/filesystems/proc.rst)."""
    for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines():
        if line.startswith("Pss:"):
            return int(line.split()[1]) / 1024
    return 0.0


def memory(node: Node, services: Sequence[Service] = SERVICES) -> list[Row]:
    """The PSS of each service of a node, and the sum."""
    rows = []
    total = 0.0
    for service in services:
        size = pss_mb(pid_of(node, service))
        total += size
        rows.append(Row(f"memory of {service.name} (PSS)", f"{size:.1f} MB", "", size, unit=" MB"))
    return [
        *rows,
        Row(
            "memory of a node's services (PSS together)",
            f"{total:.1f} MB",
            "",
            total,
            unit=" MB",
        ),
    ]


def exporting_memory(node: Node, pods: int) -> list[Row]:
    """The sum of the PSS after a restart with exporters for traces and metrics."""
    node.kill()
    node.start(environment=_EXPORTERS)
    node.wait_ready()
    total = sum(pss_mb(pid_of(node, service)) for service in SERVICES)
    row = Row(
        f"memory with exporters on, {pods} pods (PSS together)",
        f"{total:.1f} MB",
        "",
        total,
        unit=" MB",
    )
    node.kill()
    node.start()
    node.wait_ready()
    return [row]


def idle(node: Node, services: Sequence[Service] = SERVICES) -> list[Row]:
    """The CPU time of the services while IDLE_PODS pods are idle."""
    time.sleep(SETTLE_S)
    before = {service.name: processor_s(pid_of(node, service)) for service in services}
    time.sleep(IDLE_S)
    used = {
        service.name: (processor_s(pid_of(node, service)) - before[service.name]) / IDLE_S * 100
        for service in services
    }
    total = sum(used.values())
    shares = ", ".join(f"{name} {share:.2f}" for name, share in used.items())
    return [
        Row(
            f"CPU of all services, {len(node.pods())} idle pods",
            f"{total:.2f} % ({shares})",
            "",
            total,
            unit=" %",
        )
    ]


def processor_s(pid: int) -> float:
    """The time of all threads on a CPU (kernel: Documentation/scheduler/sched-stats.rst)."""
    tasks = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(task.read_text().split()[0]) for task in tasks) / 1e9


def peak_mib(pid: int) -> float:
    """The most memory that a process has had resident."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(each.split()[1]) for each in lines if each.startswith("VmHWM:")) / 1024


def cold_start(node: Node) -> list[Row]:
    """The time from the start of each killed process until it serves its socket."""
    rows = []
    for service in SERVICES:
        seconds = cold_start_s(node, service)
        rows.append(
            Row(f"cold start of {service.name}", f"{seconds:.2f} s", "", seconds, unit=" s")
        )
    return rows


def pid_of(node: Node, service: Service) -> int:
    """The process of a service. Raises LabError if it does not run."""
    process = node.service_process(service.name)
    if process is None:
        raise LabError(f"{service.name} does not run on {node.name}")
    return process.pid
