"""One machine of a lab: its files, its namespaces and its container runtime."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass
from pathlib import Path

from weave_lab import cni, interpreter, processes, services
from weave_lab.cni import Network, Runtime
from weave_lab.command import run
from weave_lab.errors import LabError
from weave_lab.host import Trait
from weave_lab.layout import NETNS_ROOT, NodeLayout
from weave_lab.node_plan import READY, NodePlan
from weave_lab.processes import ProcessRecord


@dataclass(frozen=True, slots=True)
class Machine:
    """A machine in namespaces of its own. It may run services and pods."""

    layout: NodeLayout
    _: KW_ONLY
    traits: frozenset[Trait] = frozenset()

    @property
    def name(self) -> str:
        """`n1`."""
        return self.layout.name

    @property
    def address(self) -> str:
        """IPv4 address on the underlay."""
        return self.layout.address

    # Namespaces

    def create(self) -> None:
        """Creates directories and the mount namespace. The network namespace must
        exist. Raises LabError."""
        layout = self.layout
        layout.control_dir.mkdir(parents=True)
        services.make_folders(layout)
        scratch = layout.control_dir / "scratch"
        scratch.mkdir()
        plan = NodePlan(
            host_name=self.name,
            scratch=str(scratch),
            run_dir=str(layout.run_dir),
            binds={
                "/var/lib/weave": str(layout.state_dir),
                "/etc/cni/net.d": str(layout.conf_dir),
                cni.BIN_DIR: str(layout.bin_dir),
            },
            covers=interpreter.covers(interpreter.needed_folders()),
            has_ipv6=Trait.NO_IPV6 not in self.traits,
        )
        command = [
            *("nsenter", f"--net={NETNS_ROOT / layout.netns}", "--"),
            *(sys.executable, "-I", "-m", "weave_lab.node_init", plan.to_json()),
        ]
        reader, writer = os.pipe()
        with os.fdopen(reader) as said:
            try:
                pid = processes.spawn(command, self.environment(), stdout=writer, stderr=writer)
            finally:
                os.close(writer)
            line = said.readline()
            if line != READY:
                reason = [line, *said][-1].strip() or "no reason given"
                raise LabError(f"cannot make the file system of {self.name}: {reason}")
        ProcessRecord.of(pid).save(self.record_path("holder"))

    @property
    def holder(self) -> ProcessRecord:
        """The process that keeps the namespaces. Raises LabError if it is gone."""
        record = ProcessRecord.load(self.record_path("holder"))
        if record is None or not record.is_alive:
            raise LabError(
                f"node {self.name} of lab {self.layout.lab!r} is gone; run `weave-lab down`"
            )
        return record

    def enter(self) -> list[str]:
        """The command prefix that runs another command in these namespaces. Raises LabError."""
        return ["nsenter", f"--target={self.holder.pid}", "--mount", "--net", "--uts", "--"]

    def environment(self) -> dict[str, str]:
        """The environment of all programs in the machine except its services."""
        return services.base_environment(self.layout.lab, {})

    def exec(
        self, argv: Sequence[str], *, stdin: str | None = None, timeout_s: float = 60.0
    ) -> subprocess.CompletedProcess[str]:
        """Runs a program in the machine until it exits. The caller must check its status."""
        return run(
            [*self.enter(), *argv],
            stdin=stdin,
            timeout_s=timeout_s,
            environment=self.environment(),
        )

    def reap(self) -> None:
        """Collects the exit statuses of processes that this process started here. All must have
        ended."""
        for path in self.layout.control_dir.glob("*.json"):
            if (record := ProcessRecord.load(path)) is not None:
                record.reap()

    # Container runtime

    def runtime(self) -> Runtime:
        """Runs this machine's CNI executables."""
        return Runtime(self.enter(), self.environment())

    def network(self) -> Network:
        """The network configuration. Raises LabError while there is none."""
        network = cni.load_network(self.layout.conf_dir)
        if network is None:
            raise LabError(
                f"{self.name} has no network configuration in {self.layout.conf_dir} yet;"
                f" `weave-lab status` shows which service is missing"
            )
        return network

    def record_path(self, name: str) -> Path:
        """Where the lab stores a process of this machine."""
        return self.layout.control_dir / f"{name}.json"
