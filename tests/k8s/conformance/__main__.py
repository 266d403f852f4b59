"""Runs the conformance suites on a new cluster. Fails if a case fails."""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import time
from contextlib import nullcontext
from pathlib import Path

from tests.k8s import enclosure, fast_path, proxy
from tests.k8s.agents import CHART, wait_ready
from tests.k8s.cluster import FOLDER, ROOT, Cluster, download_programs, wait
from tests.k8s.conformance import image, programs, suites
from tests.k8s.conformance.kills import EVERY_S, kills_of_npc
from tests.k8s.conformance.results import Result, Verdict

_SUITES = {
    "netpol": suites.netpol,
    "cluster-policy": suites.cluster_policy,
    "cyclonus": suites.cyclonus,
}
_TESTED = ("Dockerfile", "charts", "cli", "images", "libs", "proto", "requirements", "services")
# It exists once the cluster is prepared: two cells of the table of results.
_CELLS = FOLDER / "conformance-cells"
_LOGS = ROOT / "build" / "conformance"
_TABLE = _LOGS / "results.md"
_HEAD = "| suite | version | date | commit | kube-proxy | passed | failed | not run |\n"


def main() -> None:
    """The command line."""
    options = _parser().parse_args()
    mode = suites.Mode(options.quick, options.kill_npc, options.first_case)
    download_programs()
    programs.find_all()
    suites.cluster_policy_definition()
    enclosure.enter()
    cluster = Cluster()
    _LOGS.mkdir(parents=True, exist_ok=True)
    try:
        if not options.running:
            cluster.up([ROOT / "build" / "images" / "weave-net.tar"])
        if not _CELLS.exists():
            _prepare(cluster, options.proxy, options.pod_source, options.fast_path)
        with kills_of_npc(cluster) if mode.with_kills else nullcontext():
            results = [_run(name, cluster, mode) for name in options.suites or _SUITES]
        tested = _CELLS.read_text()
    finally:
        if not (options.running or os.environ.get("KEEP")):
            cluster.down()
    _TABLE.write_text("".join([_HEAD, *(_row(result, mode, tested) for result in results)]))
    print(_TABLE.read_text(), end="")
    sys.exit(0 if all(result.is_good for result in results) else 1)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.k8s.conformance", description=__doc__)
    parser.add_argument("suites", nargs="*", help=f"some of: {', '.join(_SUITES)}; default: all")
    parser.add_argument("--quick", action="store_true", help="only a sample of the cases")
    parser.add_argument(
        "--kill-npc", action="store_true", help=f"kill npc on all nodes every {EVERY_S} s"
    )
    parser.add_argument(
        "--first-case", type=int, default=1, help="number of the first case of cyclonus to run"
    )
    parser.add_argument("--proxy", choices=proxy.MODES, default=proxy.MODES[0])
    parser.add_argument("--pod-source", choices=("auto", "api", "mesh"), default="auto")
    parser.add_argument("--fast-path", choices=("off", "auto"), default="off")
    parser.add_argument(
        "--running",
        action="store_true",
        help="use the cluster that this command or `make e2e` has left with KEEP=1",
    )
    return parser


def _prepare(cluster: Cluster, proxy_mode: str, pod_source: str, fast: str) -> None:
    with tempfile.TemporaryDirectory(prefix="weave-conformance-") as folder:
        image.load(cluster, Path(folder))
    suites.define_cluster_policies(cluster)
    values = f"networkPolicy.podSource={pod_source},fastPath={fast}"
    cluster.helm("install", "weave-net", str(ROOT / CHART), "--set-string", values)
    wait_ready(cluster)
    wait("the fast path is as wanted", lambda: fast_path.is_on(cluster) == (fast == "auto"))
    proxy.start(cluster, proxy_mode)
    _CELLS.write_text(f"`{_commit()}` | {proxy_mode}")
    print(values, flush=True)


def _run(name: str, cluster: Cluster, mode: suites.Mode) -> Result:
    """Runs a suite and prints what went wrong."""
    start = time.monotonic()
    result = _SUITES[name](cluster, _LOGS, mode)
    print(f"{result.suite}: {time.monotonic() - start:.0f} s")
    for case in result.names(Verdict.FAILED):
        print(f"FAILED {case}")
    if result.broken:
        print(f"{result.suite}: {result.broken}; see {_LOGS}")
    sys.stdout.flush()
    return result


def _row(result: Result, mode: suites.Mode, tested: str) -> str:
    """A line for the table of results."""
    counts = [len(result.names(each)) for each in Verdict]
    date = time.strftime("%Y-%m-%d", time.gmtime())
    suite = [result.suite]
    suite += ["quick part"] if mode.quick else []
    suite += [f"npc killed every {EVERY_S} s"] if mode.with_kills else []
    suite += [f"from case {mode.first_case}"] if mode.first_case > 1 else []
    cells = [", ".join(suite), result.version, date, tested, *counts]
    return f"| {' | '.join(map(str, cells))} |\n"


def _commit() -> str:
    """The newest commit that changed the image or the chart."""
    command = ["git", "-C", str(ROOT), "log", "-1", "--format=%h", "--", *_TESTED]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()


if __name__ == "__main__":
    main()
