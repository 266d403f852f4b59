"""Starts the networks that the chosen parts need, and measures them in pairs."""

from __future__ import annotations

import contextlib
import itertools
import signal
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from bench import flannel, settings, throughput
from bench.connections import compare_connections
from bench.peers import agents, chart, large, machine, network, programs
from bench.peers.calico import Calico
from bench.peers.kube_router import Flannel
from bench.peers.network import Network, Product
from bench.peers.results import MEASURES, PARTS, Ratio, Results
from bench.peers.weave_net import WeaveNet
from bench.processes import processor_s
from bench.throughput import Way
from bench.web_server import compare_requests
from tests.waiting import wait_until

FIGURES = Path("build/bench-peers.json")
_SAMPLES_A_ROUND = 3
_ENDINGS = signal.SIGINT, signal.SIGTERM, signal.SIGHUP
# An agent that takes less of a core has done its work.
_IDLE_SHARE = 0.1
_SETTLED_S = 300
_ON_THE_SAME_NETWORKS = ("nodes", "local", "agent", "policies"), ("direct",), ("large",)


def run(
    folder: Path, parts: Collection[str], rounds: int, path: Path, tell: Callable[[str], None]
) -> None:
    """Writes the figures to `path` after each part. Raises BenchError and LabError."""
    programs.require(folder, only_calico=set(parts) == {"large"})
    trial = _Trial(Results(machine.description()), rounds, path, tell, time.monotonic())
    with machine.unchanged():
        for together in _ON_THE_SAME_NETWORKS:
            if chosen := [each for each in together if each in parts]:
                with _removed_whole() as stack:
                    networks = trial.start(stack, _products(folder, chosen))
                    for part in chosen:
                        trial.measure(part, networks)
    trial.say("the machine's settings are as before")
    show(trial.results, path)


def show(results: Results, path: Path) -> None:
    """Prints the tables, and writes the chart beside the figures."""
    print(results.markdown(), end="")
    if ratios := results.of_part("nodes"):
        path.with_suffix(".svg").write_text(chart.svg(ratios))
        print(f"\nThe chart is {path.with_suffix('.svg')}.")


def _products(folder: Path, parts: Collection[str]) -> list[Product]:
    if "large" in parts:
        return [WeaveNet(is_fast=False, is_direct=False), Calico(folder, False, is_direct=False)]
    is_direct = "direct" in parts
    found: list[Product] = [WeaveNet(is_fast, is_direct) for is_fast in (False, True)]
    found += [Calico(folder, is_ebpf, is_direct) for is_ebpf in (False, True)]
    if not is_direct:
        found.append(Flannel(folder, has_policies=True))
    if "nodes" in parts or "local" in parts:
        found.append(Flannel(folder, has_policies=False))
    return found


@dataclass(frozen=True, slots=True)
class _Trial:
    results: Results
    rounds: int
    path: Path
    tell: Callable[[str], None]
    began: float

    def say(self, line: str) -> None:
        self.tell(f"{time.monotonic() - self.began:4.0f} s {line}")

    def start(self, stack: contextlib.ExitStack, products: Sequence[Product]) -> list[Network]:
        networks = []
        for number, product in enumerate(products):
            self.say(f"starting {product.name}")
            networks.append(stack.enter_context(network.running(product, number)))
            self.results.networks[product.name] = product.describe(networks[-1])
        return networks

    def measure(self, part: str, networks: Sequence[Network]) -> None:
        """Figures count only if each policy holds before and after them."""
        if part in ("agent", "policies"):
            networks = [each for each in networks if each.product.has_policies]
        if part == "policies":
            for each in networks:
                self.say(f"adding policies to {each.name}")
                each.add_many_policies()
        _settle(networks)
        _check(networks)
        self.say(PARTS[part])
        if part == "agent":
            self.results.agents.update(agents.measure(networks, _SAMPLES_A_ROUND * self.rounds))
        elif part == "large":
            self.results.large.update(large.measure(networks, lambda: _settle(networks), self.say))
        else:
            ours = [each for each in networks if isinstance(each.product, WeaveNet)]
            peers = [each for each in networks if not isinstance(each.product, WeaveNet)]
            node = "n2" if part == "local" else "n1"
            for mine, peer in itertools.product(ours, peers):
                self.say(f"  {mine.name} against {peer.name}")
                self.results.ratios.extend(
                    _ratios(part, mine.way(node), peer.way(node), self.rounds)
                )
        _check(networks)
        self.path.parent.mkdir(parents=True, exist_ok=True)
        self.path.write_text(self.results.to_json())


def _ratios(part: str, ours: Way, peer: Way, rounds: int) -> Iterator[Ratio]:
    """A round of nginx takes as long as eight of the others."""
    services = [replace(way, service=settings.SERVICE) for way in (ours, peer)]
    rows = [
        *throughput.compare("", ours, peer, rounds, lambda _: None),
        flannel.round_trips("", ours, peer, rounds, lambda _: None),
        *compare_requests("", services[0], services[1], max(1, rounds // 4)),
        *compare_connections("", ours, peer, rounds, 0),
    ]
    for measure, row in zip(MEASURES, rows, strict=True):
        assert row.spread
        figures = row.figure, *row.spread, row.ours, row.reference
        yield Ratio(part, ours.name, peer.name, measure, *figures)


def _check(networks: Sequence[Network]) -> None:
    for each in networks:
        each.check()


def _settle(networks: Sequence[Network]) -> None:
    """Returns when no agent is busy."""
    pids = [pid for each in networks for agent in each.agents.values() for pid in agent]

    def are_idle() -> bool:
        before = list(map(processor_s, pids))
        time.sleep(1)
        return all(processor_s(p) - was < _IDLE_SHARE for p, was in zip(pids, before, strict=True))

    wait_until(are_idle, _SETTLED_S, state=lambda: "an agent stays busy")


@contextlib.contextmanager
def _removed_whole() -> Iterator[contextlib.ExitStack]:
    """A signal ends the block, but no signal interrupts the removal of what the stack holds."""

    def ignore() -> None:
        for number in _ENDINGS:
            signal.signal(number, signal.SIG_IGN)

    def end(*_: object) -> None:
        ignore()
        raise KeyboardInterrupt

    with contextlib.ExitStack() as stack:
        for number in _ENDINGS:
            stack.callback(signal.signal, number, signal.signal(number, end))
        try:
            yield stack
        finally:
            ignore()
