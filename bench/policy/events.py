"""How long it takes from an event of the API server until the kernel enforces it.

The kernel tells listeners what a transaction changed, once it takes effect. Each event has an
address of its own that comes or goes with it, so the listener knows which event it was.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from bench.figures import Row, ms, percentile
from bench.plugin import BenchError
from bench.policy import cluster, service
from bench.policy.priority import undisturbed
from bench.policy.service import Service
from bench.processes import processor_s
from tests.kernel.namespaces import netns
from weave_netlink.listener import Listener
from weave_netlink.socket import NETLINK_NETFILTER

PODS, POLICIES = 5000, 1000
PER_S = 200
EVENTS = 2000
_ADMITTED = 500
_PATIENCE_S = 30
# linux/netfilter/nfnetlink.h: the group of nf_tables.
_TABLES = 1 << 7 - 1
# Of so many events one changes a policy; the others add, remove or relabel pods.
_POLICY_EVERY = 20


class Commits:
    """Notes when addresses appear in what the kernel says about its tables."""

    def __init__(self, listener: Listener) -> None:
        self._listener = listener
        self._awaited: dict[bytes, float] = {}
        self.seconds: list[float] = []

    def expect(self, address: str) -> None:
        """An event about this address begins now."""
        self._awaited[bytes(map(int, address.split(".")))] = time.perf_counter()

    def read(self) -> None:
        """Reads what has come."""
        now = time.perf_counter()
        for message in self._listener.read():
            for address in [each for each in self._awaited if each in message.payload]:
                self.seconds.append(now - self._awaited.pop(address))

    async def all(self) -> None:
        """Returns when no event is awaited any more. Raises BenchError."""
        deadline = time.monotonic() + _PATIENCE_S
        while self._awaited:
            if time.monotonic() > deadline:
                raise BenchError(f"{len(self._awaited)} events have not reached the kernel")
            await asyncio.sleep(0.01)


@asynccontextmanager
async def commits() -> AsyncIterator[Commits]:
    """Listens in the network namespace of this thread."""
    listener = Listener(NETLINK_NETFILTER, _TABLES)
    found = Commits(listener)
    loop = asyncio.get_running_loop()
    loop.add_reader(listener.fileno(), found.read)
    try:
        yield found
    finally:
        loop.remove_reader(listener.fileno())
        listener.close()


def rows(folder: Path) -> list[Row]:
    """Events of the API server, and pods that start."""

    async def measure() -> list[Row]:
        async with service.running(folder, PODS, POLICIES) as made:
            await made.admit_all(PODS)
            with undisturbed(made.process.pid):
                return [*await latency(made, PODS), *await admission(made)]

    with netns("bench") as space:
        return space.call(lambda: asyncio.run(measure()))


async def latency(made: Service, pods: int) -> list[Row]:
    """Sends events at a steady rate, to a service with a cluster of that many pods."""
    async with commits() as found:
        used_s, begun = processor_s(made.process.pid), time.monotonic()
        for number in range(EVENTS):
            await asyncio.sleep(max(0, begun + number / PER_S - time.monotonic()))
            await _send(made, found, number, pods)
        await found.all()
        used_s = processor_s(made.process.pid) - used_s
    what = f"API event to the kernel, {PER_S} a second"
    return [
        _row(f"{what}, p50", percentile(found.seconds, 50)),
        _row(f"{what}, p99", percentile(found.seconds, 99)),
        _row(f"{what}, CPU time of npc for one", used_s / EVENTS),
    ]


async def admission(made: Service) -> list[Row]:
    """Pods of the node come and go, one by one."""
    local = [number for number in range(cluster.TEAMS * cluster.APPS) if cluster.is_local(number)]
    times, empty = [], []
    async with commits() as found:
        for count in range(_ADMITTED):
            number = local[count % len(local)]
            found.expect(cluster.address(number))
            await made.retire(number)
            await found.all()
            empty.append(await made.call())
            times.append(await made.admit(number))
    return [
        _row("a gRPC call that does no work, p50", percentile(empty, 50)),
        _row("Admit p50", percentile(times, 50)),
        _row("Admit p99", percentile(times, 99)),
    ]


def _row(measure: str, seconds: float) -> Row:
    return Row(measure, ms(seconds), "", seconds * 1000, unit=" ms")


async def _send(made: Service, found: Commits, number: int, pods: int) -> None:
    if number % _POLICY_EVERY == 0:
        policy = number // _POLICY_EVERY % (cluster.TEAMS * cluster.LOCAL_APPS)
        block = f"198.18.{number >> 8}.{number & 255}"
        found.expect(block)
        # After the common policies come those of the applications.
        policy += cluster.TEAMS * cluster.COMMON_POLICIES
        await made.api.put(cluster.policy_path(policy), cluster.policy(policy, f"{block}/32"))
        return
    pod = pods - 1 - number % (pods // 2)
    path = cluster.pod_path(pod)
    found.expect(cluster.address(pod))
    if path not in made.api.objects:
        await made.api.put(path, cluster.pod(pod))
    elif number % 3:
        # Another application that policies of the node name, so that sets change.
        before = made.api.objects[path]["metadata"]["labels"]["app"]
        app = (int(before.removeprefix("app-")) + 1) % cluster.NAMED_APPS
        await made.api.put(path, cluster.pod(pod, app))
    else:
        await made.api.delete(path)
