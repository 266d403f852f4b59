"""The pods of one node. Each has a network namespace and is attached by the
node's own CNI executables."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import secrets
import subprocess
import time
import uuid
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from weave_lab import processes
from weave_lab.cni import Json, PodRecord, Sandbox
from weave_lab.command import SLOWNESS, check, run
from weave_lab.errors import LabError
from weave_lab.host import Trait
from weave_lab.layout import checked_pod_name
from weave_lab.machine import Machine

_START_S = 10.0 * SLOWNESS
_POLL_S = 0.01


@dataclass(frozen=True, slots=True)
class Pod:
    """A pod that was added."""

    node: Machine
    name: str

    @property
    def record(self) -> PodRecord:
        """What the runtime stores about it. Raises LabError if it never existed."""
        record = PodRecord.load(_record_path(self.node, self.name))
        if record is None:
            raise LabError(f"{self.node.name} never had a pod {self.name!r}")
        return record

    @property
    def addresses(self) -> list[str]:
        """Its addresses, IPv4 first."""
        return self.record.addresses

    @property
    def address(self) -> str:
        """Its first address."""
        return self.addresses[0]

    def enter(self) -> list[str]:
        """The command prefix that runs another command in this pod."""
        return [*self.node.enter(), "nsenter", f"--net={self.record.sandbox.netns}", "--"]

    def exec(
        self, argv: Sequence[str], *, timeout_s: float = 60.0
    ) -> subprocess.CompletedProcess[str]:
        """Runs a program in the pod until it exits. The caller must check its status."""
        return run([*self.enter(), *argv], timeout_s=timeout_s, environment=self.node.environment())

    def spawn(self, argv: Sequence[str]) -> subprocess.Popen[str]:
        """Starts a program in the pod. Its output goes to a pipe."""
        return subprocess.Popen(
            [*self.enter(), *argv],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            env=self.node.environment(),
        )


def add(node: Machine, name: str, uid: str = "", ports: Sequence[Json] = ()) -> Pod:
    """Creates the namespace and runs ADD. Raises CniError, and then nothing is left, or LabError.

    `uid` is that of the pod's object in the Kubernetes API, if there is one. `ports` are its
    hostPorts, as CNI's `portMappings`.
    """
    path = _record_path(node, checked_pod_name(name))
    known = PodRecord.load(path)
    if known is not None and not known.deleted:
        raise LabError(f"{node.name} already has a pod {name!r}")
    network = node.network()
    if ports:
        network = network.with_capability("portMappings", list(ports))
    sandbox = Sandbox(
        pod=name,
        container_id=secrets.token_hex(32),
        netns=_make_namespace(node, name),
        uid=uid or str(uuid.uuid4()),
    )
    try:
        # Stored before ADD, so that a runtime that dies during ADD can still run DEL.
        PodRecord(sandbox, network).save(path)
        result, add_s = node.runtime().add(network, sandbox)
    except LabError:
        _remove_namespace(node, sandbox)
        PodRecord(sandbox, network, deleted=True).save(path)
        raise
    PodRecord(sandbox, network, result, add_s).save(path)
    return Pod(node, name)


def delete(node: Machine, name: str) -> None:
    """Runs DEL, ends the pod's processes and removes its namespace.

    When repeated, it runs DEL again for the same container. Raises CniError, and then the pod stays
    as with a real runtime. Raises LabError if the pod never existed.
    """
    pod = Pod(node, checked_pod_name(name))
    record = pod.record
    if not record.deleted:
        _end_processes(node, record.sandbox)
    del_s = node.runtime().delete(record.network, record.sandbox, record.result)
    if not record.deleted:
        _remove_namespace(node, record.sandbox)
    dataclasses.replace(record, del_s=del_s, deleted=True).save(_record_path(node, name))


def listing(node: Machine) -> list[Pod]:
    """The existing pods, sorted by name."""
    names = sorted(path.stem for path in node.layout.pod_dir.glob("*.json"))
    return [pod for pod in (Pod(node, name) for name in names) if not pod.record.deleted]


def _record_path(node: Machine, name: str) -> Path:
    return node.layout.pod_dir / f"{name}.json"


def _make_namespace(node: Machine, name: str) -> str:
    """Returns the path that the runtime uses for the namespace."""
    if Trait.NAMELESS_SANDBOXES not in node.traits:
        check([*node.enter(), "ip", "netns", "add", name])
        return f"/run/netns/{name}"
    command = [*node.enter(), "unshare", "--net", "sleep", "infinity"]
    with Path(os.devnull).open("wb") as null:
        pid = processes.spawn(command, node.environment(), stdout=null.fileno(), stderr=2)
    of_node = processes.namespace_id(node.holder.pid, "net")
    own = processes.namespace_id("self", "net")
    deadline = time.monotonic() + _START_S
    # The process enters the node first, and then its own namespace.
    while processes.namespace_id(pid, "net") in (of_node, own, 0):
        if time.monotonic() > deadline:
            raise LabError(f"no network namespace for {name!r} after {_START_S:g} s")
        time.sleep(_POLL_S)
    return f"/proc/{pid}/ns/net"


def _holder(sandbox: Sandbox) -> int:
    """The process that keeps a namespace without a name. 0 if the namespace has a name."""
    parts = Path(sandbox.netns).parts
    return int(parts[2]) if parts[1] == "proc" else 0


def _end_processes(node: Machine, sandbox: Sandbox) -> None:
    """Ends all processes in the pod, as a runtime does with a sandbox."""
    found = run([*node.enter(), "stat", "-L", "-c", "%i", sandbox.netns])
    if found.returncode == 0:
        inside = processes.inside({int(found.stdout)})
        processes.kill_all([each for each in inside if each.pid != _holder(sandbox)])


def _remove_namespace(node: Machine, sandbox: Sandbox) -> None:
    if not (pid := _holder(sandbox)):
        run([*node.enter(), "ip", "netns", "delete", sandbox.pod])
        return
    with contextlib.suppress(LabError):
        record = processes.ProcessRecord.of(pid)
        record.kill()
        record.reap()
