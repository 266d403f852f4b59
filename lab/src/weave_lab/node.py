"""One node of a lab: a machine with services and pods."""

from __future__ import annotations

import contextlib
import signal
import socket
import subprocess
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from weave_cni_shim.requests import kubelet
from weave_lab import pods, processes, service_view, services
from weave_lab.cni import Json
from weave_lab.command import SLOWNESS, run
from weave_lab.daemon_status import check_daemon
from weave_lab.errors import LabError
from weave_lab.host import Trait
from weave_lab.layout import LabLayout
from weave_lab.machine import Machine
from weave_lab.pods import Pod
from weave_lab.processes import ProcessRecord
from weave_lab.services import ALL, Service
from weave_model import footprint

# A service starts in less than 1 s, but several nodes start at once on two cores.
START_TIMEOUT_S = 30.0
READY_TIMEOUT_S = 60.0
STOP_TIMEOUT_S = 20.0
_POLL_S = 0.05 * SLOWNESS
_LOG_LINES_IN_ERROR = 3


@dataclass(frozen=True, slots=True)
class Node(Machine):
    """A machine with its services and pods. All its data is on disk or in the kernel, so several of
    these objects may exist."""

    # The environment of its services, in addition to that of all processes of a lab.
    service_environment: Mapping[str, str]
    service_arguments: Mapping[str, Sequence[str]]

    def environment(self) -> dict[str, str]:
        """See Machine. The command `weave` needs the base port of the services."""
        port = self.service_environment.get(footprint.VARIABLE)
        return Machine.environment(self) | ({footprint.VARIABLE: port} if port else {})

    # Services

    def launch(
        self,
        name: str = ALL,
        *,
        arguments: Sequence[str] = (),
        environment: Mapping[str, str] | None = None,
        python: str = "",
    ) -> None:
        """Starts one or all services without waiting. Running ones are not changed.

        `arguments` and `environment` are added to the lab's, only for this start. `python` is
        the interpreter of another installation, for example of a former release.
        """
        # With this file STATUS succeeds before an ADD does (docs/adr/0003).
        (self.layout.run_dir / "cni" / "restarting").unlink(missing_ok=True)
        variables = self._service_variables(environment)
        for service in services.selected(name):
            if self.service_process(service.name) is not None:
                continue
            command = self._service_command(service, arguments, python)
            with self._log_path(service).open("ab") as log:
                output = log.fileno()
                pid = processes.spawn(command, variables, stdout=output, stderr=output)
            # If a service ends at once, wait_serving notices it and can show its log.
            with contextlib.suppress(LabError):
                ProcessRecord.of(pid).save(self.record_path(service.name))

    def start(
        self,
        name: str = ALL,
        *,
        arguments: Sequence[str] = (),
        environment: Mapping[str, str] | None = None,
    ) -> None:
        """Starts one or all services. Returns when each accepts connections. Raises LabError."""
        self.launch(name, arguments=arguments, environment=environment)
        for service in services.selected(name):
            self.wait_serving(service)

    def try_out(
        self,
        name: str,
        *,
        arguments: Sequence[str] = (),
        environment: Mapping[str, str] | None = None,
        timeout_s: float = START_TIMEOUT_S,
    ) -> subprocess.CompletedProcess[str]:
        """Runs a service that should refuse to start, and returns its output.

        Raises CommandFailed if it still runs after the time limit. Then it is ended.
        """
        (service,) = services.selected(name)
        return run(
            self._service_command(service, arguments),
            timeout_s=timeout_s,
            environment=self._service_variables(environment),
        )

    def kill(self, name: str = ALL) -> None:
        """Ends one service, or all at the same time, by SIGKILL. Idempotent."""
        self._end(name, signal.SIGKILL)

    def stop(self, name: str = ALL) -> None:
        """Ends one or all services by SIGTERM, like Kubernetes during an upgrade. Idempotent."""
        self._end(name, signal.SIGTERM)

    def service_process(self, name: str) -> ProcessRecord | None:
        """The running process of a service. None while it is down."""
        record = ProcessRecord.load(self.record_path(name))
        return record if record is not None and record.is_alive else None

    def wait_serving(self, service: Service, timeout_s: float = START_TIMEOUT_S) -> None:
        """Returns when the service accepts connections. Raises LabError with its last log lines."""
        path = self.layout.run_dir / service.folder / "api.sock"
        deadline = time.monotonic() + timeout_s
        while not _accepts(str(path)):
            if self.service_process(service.name) is None:
                raise LabError(
                    f"{service.name} on {self.name} has ended: {self._last_lines(service)}"
                )
            if time.monotonic() > deadline:
                raise LabError(
                    f"{service.name} on {self.name} does not serve {path} after {timeout_s:g} s:"
                    f" {self._last_lines(service)}"
                )
            time.sleep(_POLL_S)

    def log(self, name: str) -> str:
        """The complete log of a service in this lab. Raises LabError."""
        (service,) = services.selected(name) if name != ALL else (None,)
        if service is None:
            raise LabError("logs are kept per service; name one")
        try:
            return self._log_path(service).read_text(errors="replace")
        except FileNotFoundError:
            return ""

    # Readiness

    def not_ready_reason(self) -> str | None:
        """Why an ADD would fail now, according to STATUS. None if it would succeed."""
        try:
            self.runtime().status(self.network())
            if (self.layout.run_dir / kubelet.MARK).exists():
                check_daemon(self.layout.run_dir)
        except LabError as error:
            return str(error)
        return None

    def wait_ready(self, timeout_s: float = READY_TIMEOUT_S) -> None:
        """Returns when an ADD would succeed. After the time limit it raises
        LabError with the reason."""
        deadline = time.monotonic() + timeout_s
        while (reason := self.not_ready_reason()) is not None:
            for service in services.SERVICES:
                if self.service_process(service.name) is None:
                    raise LabError(
                        f"{service.name} on {self.name} has ended: {self._last_lines(service)}"
                    )
            if time.monotonic() > deadline:
                raise LabError(f"{self.name} is not ready after {timeout_s:g} s: {reason}")
            time.sleep(_POLL_S)

    # Pods

    def add_pod(self, name: str, uid: str = "", ports: Sequence[Json] = ()) -> Pod:
        """Adds a pod through the node's CNI executable. See `pods.add`."""
        return pods.add(self, name, uid, ports)

    def delete_pod(self, name: str) -> None:
        """Deletes a pod. Succeeds when repeated. Raises CniError or LabError."""
        pods.delete(self, name)

    def pod(self, name: str) -> Pod:
        """A pod that was added before. Raises LabError."""
        pod = Pod(self, name)
        if pod.record.deleted:
            raise LabError(f"pod {name!r} of {self.name} is deleted")
        return pod

    def pods(self) -> list[Pod]:
        """The existing pods."""
        return pods.listing(self)

    def _service_command(
        self, service: Service, arguments: Sequence[str], python: str = ""
    ) -> list[str]:
        given = self.service_arguments.get(service.name, ())
        return [*self.enter(), *self._service_view(), *service.command(python), *given, *arguments]

    def _service_view(self) -> list[str]:
        is_read_only = Trait.READ_ONLY_SYSCTLS in self.traits
        has_account = Trait.KUBERNETES in self.traits
        if not is_read_only and not has_account:
            return []
        account = LabLayout(self.layout.lab).account_dir if has_account else None
        return service_view.command(read_only_sysctls=is_read_only, account=account)

    def _service_variables(self, environment: Mapping[str, str] | None) -> dict[str, str]:
        extra = {**self.service_environment, **(environment or {})}
        return services.base_environment(self.layout.lab, extra)

    def _end(self, name: str, number: signal.Signals) -> None:
        running = [
            (service, record)
            for service in services.selected(name)
            if (record := self.service_process(service.name)) is not None
        ]
        for _, record in running:
            record.send(number)
        for service, record in running:
            record.wait_gone(STOP_TIMEOUT_S)
            record.reap()
            self.record_path(service.name).unlink(missing_ok=True)

    def _last_lines(self, service: Service) -> str:
        lines = self.log(service.name).strip().splitlines()[-_LOG_LINES_IN_ERROR:]
        return " / ".join(line.strip() for line in lines) or "it logged nothing"

    def _log_path(self, service: Service) -> Path:
        return self.layout.log_dir / f"{service.name}.log"


def _accepts(path: str) -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.settimeout(1.0)
        try:
            probe.connect(path)
        except OSError:
            return False
    return True
