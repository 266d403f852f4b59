"""`make bench-tools`: times `kubectl weave` with a real API server, and 3, 50 and 500 nodes."""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.plugin import BenchError
from bench.tools import cluster
from bench.tools.node import SimulatedNode
from tests.k8s import lone_api_server
from tests.k8s.binaries import find
from tests.waiting import wait_until

COMMANDS = {
    "status": ("status",),
    "why": ("why", "shop/app-0-0", "shop/app-1-1"),
    "flows --since": ("flows", "-n", "shop", "--since", "1h"),
    "policy suggest --update": ("policy", "suggest", "-n", "shop", "--update", "policies.yaml"),
}
_PLUGIN = "-m", "weave_cli.cluster"
# A command is repeated up to three times, while it has used less than this.
_REPEAT_S = 8


@dataclass(frozen=True, slots=True)
class Plugin:
    """The plugin and the agents of one build."""

    python: str
    folder: Path
    variables: Mapping[str, str]

    def seconds(self, words: Sequence[str]) -> float:
        """Returns the median time of a command. Raises BenchError."""
        with tempfile.TemporaryDirectory() as name:
            recorded = Path(name)
            self._run([*words, f"--node={cluster.name_of(0)}"], recorded, RECORDING="yes")
            wait_until(lambda: all(e.with_suffix(".seconds").exists() for e in recorded.glob("?")))
            times = [self._run(words, recorded)]
            while len(times) < 3 and sum(times) < _REPEAT_S:
                times.append(self._run(words, recorded))
        return statistics.median(times)

    def _run(self, words: Sequence[str], recorded: Path, **more: str) -> float:
        (recorded / "calls").mkdir(exist_ok=True)
        for each in (recorded / "calls").iterdir():
            each.unlink()
        (self.folder / "policies.yaml").write_text("# The policies of the shop.\n")
        variables = {
            **self.variables,
            **more,
            "RECORDED": str(recorded),
            "NODE_PYTHON": self.python,
        }
        command, start = [self.python, *_PLUGIN, *words], time.perf_counter()
        done = subprocess.run(
            command, cwd=self.folder, env=variables, capture_output=True, text=True, check=False
        )
        # The simulated pods have no routes, which `why` finds.
        if done.returncode > (words[0] == "why") or "no answer" in done.stderr:
            raise BenchError(f"{' '.join(words)}: {done.stdout[-500:]}{done.stderr[-500:]}")
        return time.perf_counter() - start


def main() -> int:
    """Prints a table."""
    parser = argparse.ArgumentParser(prog="bench.tools", description=__doc__)
    parser.add_argument("nodes", nargs="*", type=int, default=[3, 50, 500])
    parser.add_argument("--other", metavar="PYTHON", help="compare with the build in this venv")
    parser.add_argument("--only", choices=COMMANDS, action="append", help="time only this command")
    options = parser.parse_args()
    builds = [sys.executable, *filter(None, [options.other])]
    print("| command | nodes | this build | other build | ratio |\n|---|---|---|---|---|")
    for nodes, folder, variables in _clusters(sorted(options.nodes)):
        for name in options.only or COMMANDS:
            own, *other = (Plugin(e, folder, variables).seconds(COMMANDS[name]) for e in builds)
            compared = f"{other[0]:.2f} s | {other[0] / own:.1f}" if other else "- | -"
            print(f"| `{name}` | {nodes} | {own:.2f} s | {compared} |", flush=True)
    return 0


def _clusters(sizes: Sequence[int]) -> Iterator[tuple[int, Path, dict[str, str]]]:
    """One cluster grows to each size."""
    with (
        tempfile.TemporaryDirectory() as name,
        lone_api_server.running(folder := Path(name), options=["--allow-privileged"]) as server,
    ):
        with cluster.session(server) as api:
            template, present = cluster.install(api), 0
        variables = os.environ | {
            "PATH": f"{Path(__file__).parent}{os.pathsep}{os.environ['PATH']}",
            "REAL_KUBECTL": str(find("kubectl")),
            "KUBECONFIG": str(folder / "kubeconfig"),
            "KUBECACHEDIR": str(folder / "cache"),
            "WEAVE_RUN_DIR": name,
        }
        for size in sizes:
            # The server closes a connection that is idle during the measurements.
            with cluster.session(server) as api:
                for number in range(present, size):
                    cluster.add_node(api, template, number)
            present, node = size, SimulatedNode(folder, size)
            try:
                yield size, folder, variables
            finally:
                node.close()


if __name__ == "__main__":
    sys.exit(main())
