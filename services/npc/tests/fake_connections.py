"""The connections and drops of a node, for tests without a kernel."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Collection, Iterable, Iterator
from contextlib import asynccontextmanager

import pytest

from services.npc.tests.core.clusters import as_flow
from weave_model.prefix import Prefix
from weave_netlink.conntrack import Ends, Group
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.verdicts.observation import Place
from weave_npc.flows.drops import Drops
from weave_npc.flows.flows import Flows
from weave_npc.kernel.connections import Alike
from weave_npc.kernel.drop_log import Drop
from weave_npc.kernel.tally import Counted
from weave_policy.facts import Namespace, Pod, PodKey
from weave_policy.network_policy import parse_network_policy
from weave_policy.policy import Direction

DB, WEB, FAR, OUTSIDE = "10.1.0.1", "10.1.0.2", "10.2.0.1", "192.0.2.7"
ONLY_WEB = {
    "podSelector": {"matchLabels": {"app": "db"}},
    "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "web"}}}]}],
}


def alike(
    source: str, target: str, port: int, count: int = 1, asked: str = "", *, is_open: bool = True
) -> Alike:
    """Connections over TCP. `asked` is the address of a Service at port 80."""
    flow = as_flow(source, target, "TCP", port)
    ends = Ends(
        flow.source.to_bytes(),
        flow.destination.to_bytes(),
        6,
        port,
        Prefix.parse(asked or target).to_bytes(),
        80 if asked else port,
    )
    return Alike(flow, is_cut=False, group=Group(ends, b"", is_open, [b""] * count, [100] * count))


class Names:
    """Knows one Service, once it is asked to learn."""

    def __init__(self) -> None:
        self._known: dict[Place, str] = {}

    async def learn(self, places: Iterable[Place]) -> None:
        self._known = dict.fromkeys(places, "shop/database")

    def name(self, place: Place) -> str:
        return self._known.get(place, "")

    def owner(self, address: Prefix) -> str:
        return ""


class Counters:
    """Those of blocked connections."""

    is_idle = True

    def __init__(self):
        self.added = {}

    async def read(self):
        found, self.added = self.added, {}
        return found

    def close(self):
        pass


class Kernel:
    """Plays connections and drops."""

    def __init__(self) -> None:
        self.open: list[Alike] = []
        self.new: list[Alike] = []
        self.left_out = 0
        self.sockets = 0
        self.counters = Counters()
        self._dropped: list[Drop] = []
        self._near, self._far = socket.socketpair()

    def drop(
        self, source: str, target: str, port: int, direction: Direction | None, count: int = 1
    ) -> None:
        flow = as_flow(source, target, "TCP", port)
        self._dropped.append(Drop(direction, flow))
        if direction:
            counted = Counted(flow.source, flow.destination, flow.protocol, port, None, count, 0)
            self.counters.added.setdefault(direction, []).append(counted)
        self._far.send(b".")

    async def tracked(self, addresses: Collection[Prefix]) -> AsyncIterator[list[Alike]]:
        for each in self.open:
            if each.flow.source in addresses or each.flow.destination in addresses:
                yield [each]

    def open_new(self) -> Kernel:
        self.sockets += 1
        return self

    def involving(self, addresses: Collection[Prefix], limit: int) -> tuple[list[Alike], int]:
        found, self.new = self.new, []
        return found[:limit], self.left_out + len(found[limit:])

    def fileno(self) -> int:
        return self._near.fileno()

    def read(self) -> list[Drop]:
        self._near.recv(1)
        return [self._dropped.pop(0)]

    def close(self) -> None:
        self.sockets -= 1

    def end(self) -> None:
        self._near.close()
        self._far.close()


@pytest.fixture
def kernel() -> Iterator[Kernel]:
    made = Kernel()
    yield made
    made.end()


@pytest.fixture
def enforcement() -> Enforcement:
    """The pods `db` and `web` of this node, and one of another. Only `web` may reach `db`."""
    made = Enforcement()
    made.put_namespace(Namespace("shop"))
    for name, address, node in (("db", DB, "n1"), ("web", WEB, "n1"), ("far", FAR, "n2")):
        key, addresses = PodKey("shop", name), (Prefix.parse(address),)
        made.put_pod(Pod(key, {"app": name}, addresses, node=node))
        if node == "n1":
            made.admit(key, addresses)
    raw = {"metadata": {"namespace": "shop", "name": "db"}, "spec": ONLY_WEB}
    made.put_policy(parse_network_policy(raw).policy)
    made.take_change()
    return made


@asynccontextmanager
async def serving(enforcement: Enforcement, kernel: Kernel) -> AsyncIterator[Flows]:
    drops = Drops(enforcement, lambda: kernel, lambda: kernel.counters)  # type: ignore[arg-type, return-value]
    task = asyncio.create_task(drops.run())
    await drops.blocked.is_counting.wait()
    try:
        yield Flows(enforcement, drops, kernel.tracked, Names, kernel.open_new)  # type: ignore[arg-type]
    finally:
        task.cancel()
        await asyncio.wait({task})
