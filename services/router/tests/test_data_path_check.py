"""The router's conclusions from packets of its own two pods."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field

import pytest

from services.router.tests.worlds import SELF, V4
from weave_model.prefix import Family, Prefix
from weave_router.checks.data_path_check import DataPathCheck
from weave_router.checks.probe_place import ProbePlace, Trace
from weave_router.core.errors import KernelRefused
from weave_router.core.rules.packet_trace import Journey, Place
from weave_router.core.settings import Settings
from weave_router.core.state import LEGACY_CHAIN, Accept, Address, Link
from weave_router.core.underlay import Underlay, Uplink
from weave_router.kernel.pod_link import PodLink
from weave_router.node.facts import OwnPeer
from weave_router.node.node import Node
from weave_router.reconcile.locks import NamedLocks
from weave_router.testing.kernel import FakeKernel

WALLS = [Accept("inet", name, "forward") for name in ("wall1", "wall2", "early")]
OVERLAY = Prefix.parse("10.32.0.1")
MARK = "0x100000/0x100000"


@dataclass
class PlayedBench:
    """A host whose chains refuse new connections unless the planner has added its rule."""

    node: Node
    walls: list[Accept] = field(default_factory=list)
    # Chains where no rule can be added.
    closed: set[Accept] = field(default_factory=set)
    helped: set[Accept] = field(default_factory=set)
    error: Exception | None = None
    place: Place = Place.AFTER_POSTROUTING
    # Families in which the host has the address of a test pod.
    taken: set[Family] = field(default_factory=set)
    kernel: FakeKernel = field(default_factory=FakeKernel)

    def __post_init__(self) -> None:
        overlay = Address("weave", OVERLAY)
        self.kernel.firewall.sets["bindings4"] = frozenset()
        self.kernel.objects[Address, overlay.key] = overlay

    def attach(self, pods: Sequence[PodLink]) -> None:
        if self.error is not None:
            raise self.error
        self.kernel.objects |= {(Link, pod.host.key): pod.host for pod in pods}

    def detach(self) -> None:
        pass

    def outdone(self) -> set[Family]:
        return self.taken

    def exchange(self, sources: Iterable[Prefix], timeout_s: float) -> set[Family]:
        passes = self._wall() is None and self.place is Place.AFTER_POSTROUTING
        return {address.family for address in sources} if passes else set()

    def watch(self, matches: Iterable[str]) -> Trace:
        raise AssertionError("there are no peers")

    def reach(self, targets: Collection[Prefix], timeout_s: float) -> set[Prefix]:
        raise AssertionError("there are no peers")

    def trace_to(self, targets: Collection[Prefix], timeout_s: float) -> list[Journey]:
        raise AssertionError("there are no peers")

    def trace(self, work: Callable[[], object]) -> list[Journey]:
        work()
        wall = self._wall()
        if wall is None:
            return [Journey(place=self.place)]
        return [Journey(place=Place.FORWARD, dropped_by=None if wall == LEGACY_CHAIN else wall)]

    async def reconcile(self) -> None:
        self.helped = set(self.node.data_path.refusing) - self.closed

    def _wall(self) -> Accept | None:
        return next((wall for wall in self.walls if wall not in self.helped), None)


@pytest.fixture
def bench() -> PlayedBench:
    underlay = Prefix.parse("10.99.0.1")
    node = Node(Settings(ipalloc_range=(V4,)), OwnPeer(SELF, underlay=(underlay,)))
    node.data_path.stands = True
    node.host.underlay = Underlay((Uplink(underlay, "eth0", 1500, 24),))
    node.own.overlay = (OVERLAY,)
    return PlayedBench(node)


async def look(bench: PlayedBench) -> None:
    place = ProbePlace(bench.node, bench.kernel, bench, NamedLocks())
    await DataPathCheck(bench.node, place, bench.reconcile).look()


async def test_node_is_ready_after_the_first_test_packets(bench: PlayedBench) -> None:
    place = ProbePlace(bench.node, bench.kernel, bench, NamedLocks())
    check = DataPathCheck(bench.node, place, bench.reconcile)
    assert bench.node.not_ready()

    await check.look()

    assert not bench.node.not_ready()
    assert not list(bench.node.problems)


async def test_check_adds_a_rule_to_each_chain_that_refuses(
    bench: PlayedBench, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    bench.walls = WALLS[:2]

    await look(bench)

    assert bench.node.data_path.refusing == set(WALLS[:2])
    assert not bench.node.not_ready()
    (line,) = caplog.messages
    assert line.startswith("inet wall1 forward, inet wall2 forward refused packets of pods")


@pytest.mark.parametrize(
    ("wall", "words"),
    [(WALLS[2], "inet early forward"), (LEGACY_CHAIN, "iptables-legacy filter FORWARD")],
)
async def test_node_is_not_ready_when_no_rule_can_be_added(
    bench: PlayedBench, wall: Accept, words: str
) -> None:
    bench.walls, bench.closed = [WALLS[0], wall], {wall}
    told = []
    bench.node.on_change = lambda: told.append(bench.node.facts().refusals.of_pods)

    await look(bench)

    probably = "probably " if wall == LEGACY_CHAIN else ""
    reason = (
        f"{probably}chain {words} refuses packets of pods; let it accept those with mark {MARK}"
    )
    assert bench.node.not_ready() == f"{reason}, after the rules that must apply to pods"
    assert told == [words]

    bench.walls = []
    await look(bench)
    assert not bench.node.not_ready()
    assert told == [words, ""]


async def test_check_reports_a_host_that_does_not_route(bench: PlayedBench) -> None:
    bench.place = Place.AFTER_PREROUTING

    await look(bench)

    assert "does not route packets of pods" in bench.node.not_ready()


async def test_node_is_ready_when_the_kernel_allows_no_test(
    bench: PlayedBench,
) -> None:
    bench.error = KernelRefused("no more namespaces")

    await look(bench)

    assert not bench.node.not_ready()
    (problem,) = bench.node.problems
    assert "no more namespaces" in problem.text


async def test_node_stays_ready_when_the_host_has_the_address_of_a_test_pod(
    bench: PlayedBench,
) -> None:
    bench.place, bench.taken = Place.AFTER_PREROUTING, {Family.IPV4}

    await look(bench)

    assert not bench.node.not_ready()


async def test_check_reports_its_own_fault_until_it_works_again(bench: PlayedBench) -> None:
    place = ProbePlace(bench.node, bench.kernel, bench, NamedLocks())
    check = DataPathCheck(bench.node, place, bench.reconcile)
    bench.error = ValueError("out of range")

    await check.look()
    during = [each.text for each in bench.node.problems], bench.node.not_ready()
    bench.error = None
    await check.look()

    assert during == (["cannot test whether packets of pods pass: out of range"], "")
    assert not list(bench.node.problems)
