"""The programs of the fast path run at devices, by tcx and by clsact, and make room for other
programs (docs/adr/0022)."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from tests.kernel.namespaces import Netns, netns
from tests.kernel.test_flow_cache import PROGRAMS
from weave_model.prefix import Prefix
from weave_netlink.socket import NetlinkSocket
from weave_router.core.planner.switches import TRACKING
from weave_router.features.fast_path.core.flow_cache import FlowCache, Found
from weave_router.features.fast_path.kernel.library import Library
from weave_router.features.fast_path.kernel.places import Places, Tcx, choose
from weave_router.features.fast_path.kernel.programs import Programs, remove_all
from weave_router.kernel.firewall.nftables import Nftables

pytestmark = pytest.mark.kernel

UPLINK, TUNNEL, POD, OTHER = "eth0", "vxlan-6784", "vethwepl1", "br0"
COUNTS = {UPLINK: 2, TUNNEL: 2, POD: 2, OTHER: 0}
WANTED = FlowCache(
    Prefix.parse("192.0.2.1"), bytes(6), frozenset({UPLINK}), {}, pods=frozenset({POD})
)
# A filter of another program, which matches no packet.
FOREIGN = ("bpf", "bytecode", "1,6 0 0 0")


@dataclass
class Host:
    """A node with its devices. Each router that starts there replaces the last one."""

    space: Netns
    rtnetlink: NetlinkSocket
    places: Places
    closing: contextlib.ExitStack
    router: Programs | None = None

    def start(self, path: Path = PROGRAMS) -> None:
        """Starts a new process of the router."""
        if self.router is not None:
            self.router.close()
        with contextlib.closing(self.space.call(Nftables)) as nft:
            self.router = self.space.call(lambda: Programs(path, self.rtnetlink, nft))
        self.closing.callback(self.router.close)

    def arrange(self, wanted: FlowCache = WANTED) -> Found:
        router = self.router
        assert router is not None
        return self.space.call(lambda: router.arrange(wanted))

    def remove(self) -> int:
        return self.space.call(lambda: remove_all(self.rtnetlink))

    def counts(self) -> dict[str, int]:
        """How many programs of the router each device has."""
        indexes = {link["ifname"]: link["ifindex"] for link in self.space.ip_json("link")}
        return self.space.call(
            lambda: {name: self.places.at(indexes[name]).count for name in COUNTS}
        )

    def tc(self, *arguments: str) -> str:
        return self.space.run("tc", *arguments)

    def filters(self) -> str:
        """The queueing disciplines and filters of the pod's port."""
        shown = ["filter show dev {} ingress", "filter show dev {} egress", "qdisc show dev {}"]
        return "".join(self.tc(*each.format(POD).split()) for each in shown)


@pytest.fixture(params=["tcx", "clsact"])
def host(request: pytest.FixtureRequest) -> Host:
    """A node without programs."""
    made: Host = request.getfixturevalue(request.param)
    return made


@pytest.fixture
def tcx() -> Iterator[Host]:
    if not Tcx(Library()).is_possible():
        pytest.skip("this kernel has no tcx")
    with started() as made:
        yield made


@pytest.fixture
def clsact(monkeypatch: pytest.MonkeyPatch) -> Iterator[Host]:
    """A node whose kernel has no tcx."""
    monkeypatch.setattr(Tcx, "is_possible", lambda _: False)
    with started() as made:
        yield made


@contextlib.contextmanager
def started() -> Iterator[Host]:
    """A node whose router has just started."""
    with netns("node") as space, contextlib.ExitStack() as closing:
        rtnetlink = closing.enter_context(contextlib.closing(space.call(NetlinkSocket)))
        for name in COUNTS:
            space.run("ip", "link", "add", name, "type", "bridge")
        for path in TRACKING:
            space.set_sysctl(path, "1")
        made = Host(space, rtnetlink, choose(Library(), rtnetlink), closing)
        made.start()
        yield made


def test_programs_run_at_their_devices_until_they_are_removed(host: Host) -> None:
    before = host.filters()

    assert host.arrange() == Found(exits=frozenset({UPLINK, TUNNEL}))
    assert host.counts() == COUNTS
    assert host.remove() == sum(COUNTS.values())

    assert host.counts() == dict.fromkeys(COUNTS, 0)
    assert host.filters() == before


def test_the_next_router_takes_the_place_of_the_last_one(host: Host) -> None:
    host.arrange()
    host.start()

    # Other CNI plugins have had their time, whatever the new process knows.
    assert host.arrange(replace(WANTED, new_pods=WANTED.pods)) == Found(
        exits=frozenset({UPLINK, TUNNEL})
    )

    assert host.counts() == COUNTS


def test_only_the_tunnel_keeps_its_programs_during_a_pause(host: Host) -> None:
    host.arrange()

    host.arrange(replace(WANTED, is_paused=True))

    assert host.counts() == {**dict.fromkeys(COUNTS, 0), TUNNEL: 2}
    host.arrange()
    assert host.counts() == COUNTS


@pytest.mark.parametrize("removed", [("qdisc", "del", "clsact"), ("filter", "del", "ingress")])
def test_a_removed_filter_comes_back(clsact: Host, removed: tuple[str, str, str]) -> None:
    clsact.arrange()
    kind, verb, place = removed
    clsact.tc(kind, verb, "dev", POD, place)
    assert clsact.counts()[POD] < COUNTS[POD]

    clsact.arrange()

    assert clsact.counts() == COUNTS


def test_a_new_port_is_free_for_other_plugins(clsact: Host) -> None:
    """The CNI plugin `bandwidth` fails if the port has clsact."""
    found = clsact.arrange(replace(WANTED, new_pods=WANTED.pods))

    assert list(found.left_alone) == [POD]
    clsact.tc("qdisc", "add", "dev", POD, "ingress")


@pytest.mark.parametrize("kind", ["clsact", "ingress"])
@pytest.mark.parametrize("has_filter", [True, False])
def test_a_port_of_another_program_is_left_alone(
    clsact: Host, kind: str, *, has_filter: bool
) -> None:
    clsact.tc("qdisc", "add", "dev", POD, kind)
    if has_filter:
        clsact.tc("filter", "add", "dev", POD, "ingress", *FOREIGN)
    before = clsact.filters()

    assert kind in clsact.arrange().left_alone[POD]
    clsact.remove()

    assert clsact.filters() == before


def test_the_router_leaves_when_another_program_comes(clsact: Host) -> None:
    clsact.arrange()
    clsact.tc("filter", "add", "dev", POD, "ingress", *FOREIGN)
    shown = clsact.filters()
    assert shown.index("bytecode") < shown.index("weave_from_pod")

    assert "bpf" in clsact.arrange().left_alone[POD]

    assert "bytecode" in clsact.filters()
    assert "weave_" not in clsact.filters()
    clsact.remove()
    assert "bytecode" in clsact.filters()


def test_a_tunnel_device_of_another_program_is_left_alone(clsact: Host) -> None:
    clsact.tc("qdisc", "add", "dev", TUNNEL, "clsact")

    assert clsact.arrange().left_alone.keys() == {TUNNEL, "eth0"}

    assert clsact.counts()[TUNNEL] == 0
