"""`make bench`: starts a lab, measures, prints a Markdown table and writes JSON."""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import platform
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path

from bench import (
    admitted_pods,
    attach,
    clashes,
    egress,
    fast_path,
    flannel,
    full_node,
    handmade,
    last_release,
    lookups,
    multicast,
    names,
    path_cost,
    processes,
    record,
    routes,
    settings,
    steps,
    throughput,
)
from bench.figures import Row, command_line, exit_status, markdown
from bench.peers import run as peers
from bench.peers.results import PARTS
from bench.plugin import BenchError, Plugin, reference, started
from bench.throughput import Way
from tests.k8s.go_programs import Unavailable
from weave_client import Node as Services
from weave_lab import Lab, LabError, LabSpec
from weave_lab.cni import BIN_DIR, load_network

LAB = "bench"
FIGURES = Path("build/bench.json")


def tell(line: str) -> None:
    """Prints progress to standard error. The table goes to standard output."""
    sys.stderr.write(f"{line}\n")
    sys.stderr.flush()


def measure(lab: Lab, samples: int, rounds: int, work_dir: Path, *, attach_only: bool) -> list[Row]:
    """Runs all measurements, on the first node and from there to the second one."""
    node = lab.node("n1")
    network = load_network(node.layout.conf_dir)
    if network is None:
        raise BenchError(f"{node.layout.conf_dir} holds no conflist: the node is not ready")
    config = json.loads(network.plugin_input(0, None))
    executable = f"{BIN_DIR}/weave-net"
    elsewhere = lab.node("n2").enter()
    with (
        started("weave-net", executable, config, BIN_DIR, node.enter()) as ours,
        started("weave-net on n2", executable, config, BIN_DIR, elsewhere) as ours_elsewhere,
        reference(work_dir, handmade.MTU) as other,
    ):
        tell("ADD and DEL")
        rows = attach.latency(ours, other, samples, tell)
        tell("STATUS")
        rows += attach.status(ours, samples)
        if attach_only:
            return rows
        tell("steps of an ADD")
        with Services(node.layout.run_dir) as services:
            rows += steps.rows(ours, services, samples)
        tell(f"{attach.PARALLEL} ADDs at once")
        rows += attach.parallel(ours, other, rounds)
        tell(f"{attach.CROWD} pods")
        rows += attach.crowded(ours, ours_elsewhere, samples)
        rows += throughput_rows(lab, other, rounds)
    rows += fast_path.delays(rounds, tell)
    tell(f"{routes.ROUTES} routes")
    rows += routes.rows()
    # Use the other node, because this one still has the addresses of
    # hundreds of pods in quarantine.
    tell(f"{processes.IDLE_PODS} idle pods for {processes.IDLE_S} s")
    for place in lab.nodes():
        for number in range(len(place.pods()), processes.IDLE_PODS):
            place.add_pod(f"idle{number}")
    rows += processes.idle(lab.node("n2"))
    tell("memory and cold start")
    # Stop the services of the other node. Otherwise shared memory pages would count only half.
    lab.node("n2").kill()
    rows += processes.memory(node)
    rows += processes.exporting_memory(node, processes.IDLE_PODS)
    return [*rows, *processes.cold_start(node)]


def throughput_rows(lab: Lab, other: Plugin, rounds: int, *, fast_only: bool = False) -> list[Row]:
    """TCP between nodes and on one node, compared with a tunnel of the kernel
    and the reference bridge."""
    node = lab.node("n1")
    server, far = node.add_pod("server"), lab.node("n2").add_pod("far")
    node.add_pod("near")
    handmade.make_bare(lab.layout.wire_netns)
    rows = []
    with handmade.vxlan() as by_hand, bridged(other) as bridge:
        if not fast_only:
            tell("TCP between nodes")
            mine = Way("weave-net", server.enter(), far.enter(), server.address)
            rows += throughput.compare("TCP between nodes", mine, by_hand, rounds, tell)
            tell("TCP on one node")
            mine = fast_path.on_node(node, "weave-net")
            rows += throughput.compare("TCP on one node", mine, bridge, rounds, tell)
        return rows + fast_path.rows(node, by_hand, bridge, rounds, tell)


@contextlib.contextmanager
def bridged(other: Plugin) -> Iterator[Way]:
    """The path between two sandboxes of the reference plugin."""
    with attach.sandboxes(other, 2, "tcp") as names:
        results = {name: other.call("ADD", name)[1] for name in names}
        address = results[names[0]]["ips"][0]["address"].partition("/")[0]
        ends = [[*other.enter, "ip", "netns", "exec", name] for name in names]
        yield Way("reference bridge", ends[0], ends[1], address)
        for name, result in results.items():
            other.call("DEL", name, result)


def report(rows: list[Row], *, check: bool) -> int:
    """Prints the table, and returns the exit status."""
    sys.stdout.write(markdown(rows, check=check) + "\n")
    return exit_status(rows, check=check)


def main() -> int:
    """The exit status is 1 if --check finds a regression, and 2 if a measurement fails."""
    parser = command_line("bench", __doc__)
    parser.add_argument("--samples", type=int, default=40, help="calls of each kind (default 40)")
    parser.add_argument("--rounds", type=int, default=5, help="of each load (default 5)")
    parser.add_argument(
        "--json", type=Path, help=f"where figures go (default {FIGURES} or {peers.FIGURES})"
    )
    parser.add_argument(
        "--path", action="store_true", help="only what the parts of a packet's path cost"
    )
    parser.add_argument("--fast-path", action="store_true", help="only the speed of the fast path")
    parser.add_argument(
        "--delays", action="store_true", help="only how late the fast path follows changes"
    )
    parser.add_argument(
        "--attach", action="store_true", help="only ADD, DEL and STATUS: under a minute"
    )
    parser.add_argument(
        "--idle", action="store_true", help="only memory and CPU time of an idle node with npc"
    )
    parser.add_argument("--settings", action="store_true", help="only TCP with each setting")
    parser.add_argument("--flannel", action="store_true", help="only the comparison with flannel")
    parser.add_argument("--last-release", action="store_true", help="only a comparison with it")
    parser.add_argument("--multicast", action="store_true", help="only multicast")
    parser.add_argument("--egress", action="store_true", help="only egress addresses")
    parser.add_argument("--lookups", action="store_true", help="only domain names in policies")
    parser.add_argument("--clashes", action="store_true", help="only simultaneous DNS queries")
    parser.add_argument("--record", action="store_true", help="only the record of connections")
    parser.add_argument("--names", action="store_true", help="only DNS on plain hosts")
    parser.add_argument("--full-node", action="store_true", help="only a node with 1,000 pods")
    parser.add_argument(
        "--peers", type=Path, metavar="DIR", help="only a comparison with the programs in DIR"
    )
    parser.add_argument("--parts", nargs="+", choices=PARTS, help="of --peers (default all)")
    arguments = parser.parse_args()
    if arguments.parts and not arguments.peers:
        parser.error("--parts needs --peers")
    if arguments.rounds < 1:
        parser.error("--rounds is at least 1")
    return beside_peers(arguments) if arguments.peers else alone(arguments)


def beside_peers(arguments: argparse.Namespace) -> int:
    """Runs `--peers`, and returns the exit status."""
    path = arguments.json or peers.FIGURES
    try:
        peers.run(arguments.peers, arguments.parts or PARTS, arguments.rounds, path, tell)
    # `wait_until` asserts.
    except (BenchError, LabError, Unavailable, AssertionError) as error:
        tell(f"bench: {error}")
        return 2
    except KeyboardInterrupt:
        return 130
    return 0


def alone(arguments: argparse.Namespace) -> int:
    """Runs the benchmarks that need no other pod network, and returns the exit status."""
    try:
        if arguments.delays:
            return report(fast_path.delays(arguments.rounds, tell), check=arguments.check)
        if arguments.settings:
            return report(settings.rows(arguments.rounds, tell), check=arguments.check)
        for option, part in (
            ("flannel", flannel),
            ("last_release", last_release),
            ("multicast", multicast),
            ("egress", egress),
            ("lookups", lookups),
            ("clashes", clashes),
            ("record", record),
            ("names", names),
            ("full_node", full_node),
        ):
            if getattr(arguments, option):
                return report(part.rows(arguments.rounds, tell), check=arguments.check)
        if arguments.idle:
            return report(admitted_pods.idle_rows(), check=arguments.check)
        tell("bringing up a lab")
        with tempfile.TemporaryDirectory(prefix="weave-bench.") as folder:
            work_dir, samples, rounds = Path(folder), arguments.samples, arguments.rounds
            with Lab.up(LabSpec(name=LAB, nodes=2), tell) as lab:
                if arguments.path:
                    sys.stdout.write(path_cost.table(lab, rounds, tell) + "\n")
                    return 0
                if arguments.fast_path:
                    with reference(work_dir, handmade.MTU) as other:
                        rows = throughput_rows(lab, other, rounds, fast_only=True)
                    return report(rows, check=arguments.check)
                rows = measure(lab, samples, rounds, work_dir, attach_only=arguments.attach)
            # The first lab is gone now. Its processes would share memory with the next ones.
            tell("ADD and DEL with npc")
            rows += admitted_pods.rows(work_dir, samples, tell)
            if not arguments.attach:
                tell(f"{processes.IDLE_PODS} idle pods with npc")
                rows += admitted_pods.idle_rows()
                rows += multicast.rows(rounds, tell)
                rows += egress.rows(rounds, tell)
                rows += lookups.rows(rounds, tell)
                rows += record.rows(rounds, tell)
                rows += names.answer_rows(tell)
    except (BenchError, LabError) as error:
        tell(f"bench: {error}")
        return 2
    path = arguments.json or FIGURES
    path.parent.mkdir(parents=True, exist_ok=True)
    figures = {
        "kernel": platform.release(),
        "load_average": os.getloadavg(),
        "rows": [asdict(row) | {"met": row.is_met} for row in rows],
    }
    path.write_text(json.dumps(figures, indent=2) + "\n")
    return report(rows, check=arguments.check)


if __name__ == "__main__":
    sys.exit(main())
