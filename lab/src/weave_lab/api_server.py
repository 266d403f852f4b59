"""The API server of a lab with the trait `kubernetes`. It is the simulated one of the tests.

Its Nodes are those of the lab. The services find them there and agree on the first ring, with the
environment of the chart.
"""

from __future__ import annotations

import sys
import time
from importlib.util import find_spec

from weave_lab import layout, processes
from weave_lab.command import run
from weave_lab.errors import LabError
from weave_lab.layout import NETNS_ROOT, LabLayout, NodeLayout
from weave_lab.processes import ProcessRecord

_ADDRESS = f"{layout.UNDERLAY_IPV4}.{layout.WIRE_HOST}:6443"
_PROGRAM = "weave_kubernetes.testing"
# A virtual machine without hardware support needs most of it.
_START_TIMEOUT_S = 120.0
_POLL_S = 0.05


def environment(node: NodeLayout) -> dict[str, str]:
    """The environment that the chart gives to the services of a node."""
    return {
        "WEAVE_KUBE_NODE": node.name,
        "WEAVE_KUBE_API_SERVER": _ADDRESS,
        "WEAVE_COORDINATION": "configmap:kube-system/weave-net",
        "IPALLOC_INIT": "coordination",
        "KUBE_PEERS": "",
    }


def start(lab: LabLayout, nodes: list[NodeLayout]) -> None:
    """Starts it and returns when it listens. Raises LabError."""
    if not (find_spec("weave_kubernetes") and find_spec(_PROGRAM)):
        raise LabError("the API server of a lab needs a checkout of the repository")
    lab.account_dir.mkdir(parents=True)
    command = [
        *("nsenter", f"--net={NETNS_ROOT / lab.wire_netns}", "--", sys.executable, "-I"),
        *("-m", _PROGRAM, str(lab.account_dir), _ADDRESS),
        *(f"{node.name}={node.address}" for node in nodes),
    ]
    log_path = lab.disk_dir / "api-server.log"
    with log_path.open("ab") as log:
        pid = processes.spawn(command, {}, stdout=log.fileno(), stderr=log.fileno())
    record = ProcessRecord.of(pid)
    record.save(lab.control_dir / "api-server.json")
    host, _, port = _ADDRESS.partition(":")
    probe = f"import socket; socket.create_connection(({host!r}, {port}), 1)"
    deadline = time.monotonic() + _START_TIMEOUT_S
    while run([*command[:3], sys.executable, "-I", "-c", probe]).returncode != 0:
        if not record.is_alive or time.monotonic() > deadline:
            raise LabError(f"the API server does not start: {log_path.read_text()[-300:]}")
        time.sleep(_POLL_S)


def reap(lab: LabLayout) -> None:
    """Forgets its process after it has ended."""
    if (record := ProcessRecord.load(lab.control_dir / "api-server.json")) is not None:
        record.reap()
