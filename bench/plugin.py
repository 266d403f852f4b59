"""A CNI plugin for measurements: its place, its input, and sandboxes to attach."""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

WORKER = Path(__file__).with_name("worker.py")
REFERENCE_DIR = Path("/usr/lib/cni")


class BenchError(Exception):
    """A call failed that must succeed for valid figures. The text names the call and the reason."""


@dataclass(frozen=True, slots=True)
class Plugin:
    """One plugin and the place of its calls. `enter` leads into its namespaces.

    With `names_pods` each sandbox belongs to a pod with its name, as on Kubernetes. `uids` has
    the UIDs that a real API server has given to pods.
    """

    name: str
    executable: str
    config: Mapping[str, Any]
    path: str
    worker: subprocess.Popen[str]
    enter: Sequence[str]
    names_pods: bool = False
    uids: Mapping[str, str] = field(default_factory=dict)

    def call(self, command: str, sandbox: str, previous: Any = None) -> tuple[float, Any]:
        """Makes one call. Returns the seconds and the decoded result. Raises
        BenchError if it fails."""
        ((elapsed_s, result),), _ = self.calls(command, {sandbox: previous})
        return elapsed_s, result

    def calls(
        self, command: str, sandboxes: Mapping[str, Any]
    ) -> tuple[list[tuple[float, Any]], float]:
        """Makes one parallel call for each sandbox. The values are the results
        of earlier ADDs, or None.

        Returns the seconds and the decoded result of each call, and the total seconds. Raises
        BenchError if a call fails.
        """
        requests = [self._request(command, name, before) for name, before in sandboxes.items()]
        assert self.worker.stdin
        assert self.worker.stdout
        self.worker.stdin.write(json.dumps(requests) + "\n")
        self.worker.stdin.flush()
        answer = json.loads(self.worker.stdout.readline())
        results = []
        for name, outcome in zip(sandboxes, answer["outcomes"], strict=True):
            if outcome["status"]:
                text = outcome["stdout"]
                raise BenchError(f"{self.name}: {command} of {name} failed: {text}")
            stdout = outcome["stdout"].strip()
            results.append((outcome["elapsed_s"], json.loads(stdout) if stdout else None))
        return results, answer["elapsed_s"]

    def _request(self, command: str, sandbox: str, previous: Any) -> dict[str, Any]:
        config = dict(self.config)
        if previous is not None:
            config["prevResult"] = previous
        environment = {
            "CNI_COMMAND": command,
            "CNI_CONTAINERID": sandbox,
            "CNI_NETNS": f"/run/netns/{sandbox}",
            "CNI_IFNAME": "eth0",
            "CNI_PATH": self.path,
            "PATH": "/usr/sbin:/usr/bin:/sbin:/bin",
        }
        if self.names_pods:
            uid = self.uids.get(sandbox, f"uid-{sandbox}")
            pod = f"K8S_POD_NAMESPACE=default;K8S_POD_NAME={sandbox};K8S_POD_UID={uid}"
            environment["CNI_ARGS"] = f"IgnoreUnknown=1;{pod}"
        return {
            "executable": self.executable,
            "environment": environment,
            "stdin": json.dumps(config),
        }

    def make_sandbox(self, name: str) -> None:
        """Creates an empty network namespace with its loopback device up, as a
        runtime does before ADD."""
        self.run("ip", "netns", "add", name)
        self.run("ip", "-n", name, "link", "set", "lo", "up")

    def remove_sandbox(self, name: str) -> None:
        """Removes the namespace."""
        self.run("ip", "netns", "del", name)

    def run(self, *argv: str) -> str:
        """Runs a program in the place of the plugin. Raises BenchError."""
        done = subprocess.run(
            [*self.enter, *argv], capture_output=True, text=True, timeout=60, check=False
        )
        if done.returncode:
            raise BenchError(f"{' '.join(argv)}: {done.stderr.strip()}")
        return done.stdout


@contextlib.contextmanager
def started(
    name: str, executable: str, config: Mapping[str, Any], path: str, enter: Sequence[str]
) -> Iterator[Plugin]:
    """Starts the worker of a plugin, and ends it afterwards."""
    worker = subprocess.Popen(
        [*enter, sys.executable, "-I", str(WORKER)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        # Ctrl-C would make each worker print a traceback. It ends with its input.
        start_new_session=True,
    )
    try:
        yield Plugin(name, executable, config, path, worker, enter)
    finally:
        assert worker.stdin
        worker.stdin.close()
        worker.wait(timeout=30)


@contextlib.contextmanager
def reference(work_dir: Path, mtu: int) -> Iterator[Plugin]:
    """The reference plugin `bridge` with `host-local` and ipMasq, in its own namespace."""
    own = {"bridge": "cni0", "isGateway": True, "ipMasq": True}
    with _alone("bridge", "bridge + host-local + ipMasq", own, work_dir, mtu) as plugin:
        yield plugin


@contextlib.contextmanager
def ptp(work_dir: Path, mtu: int) -> Iterator[Plugin]:
    """The fastest reference plugin: `ptp` with `host-local`, without masquerade. It is alone in a
    namespace."""
    with _alone("ptp", "ptp + host-local", {"ipMasq": False}, work_dir, mtu) as plugin:
        yield plugin


@contextlib.contextmanager
def _alone(
    executable: str, name: str, options: Mapping[str, Any], work_dir: Path, mtu: int
) -> Iterator[Plugin]:
    """A reference plugin in its own network namespace."""
    for binary in (executable, "host-local"):
        if not (REFERENCE_DIR / binary).exists():
            raise BenchError(
                f"{REFERENCE_DIR / binary} is missing: apt-get install containernetworking-plugins"
            )
    netns = f"weave-bench-{executable}"
    subprocess.run(["ip", "netns", "add", netns], check=True, timeout=10)
    config = {
        "cniVersion": "1.0.0",
        "name": "reference",
        "type": executable,
        "mtu": mtu,
        "ipam": {
            "type": "host-local",
            "dataDir": str(work_dir / executable),
            "ranges": [[{"subnet": "10.250.0.0/16"}]],
            "routes": [{"dst": "0.0.0.0/0"}],
        },
        **options,
    }
    try:
        with started(
            name,
            str(REFERENCE_DIR / executable),
            config,
            str(REFERENCE_DIR),
            ["nsenter", f"--net=/run/netns/{netns}", "--"],
        ) as plugin:
            yield plugin
    finally:
        subprocess.run(["ip", "netns", "del", netns], check=False, timeout=10)
