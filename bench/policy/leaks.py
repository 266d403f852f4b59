"""Whether a packet passes that no policy allows, while policies, labels and pods change.

A change is made as soon as the one before is in the kernel, so each is a transaction of its own.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

from bench.figures import Row
from bench.plugin import BenchError
from bench.pod_objects import Object
from bench.policy import cluster, service
from bench.policy.priority import undisturbed
from bench.policy.service import Service
from bench.policy.volleys import Volley
from tests.kernel.policy_host import PolicyHost, datagram, policy_host
from weave_netlink.listener import Listener
from weave_netlink.nftables import SUBSYSTEM
from weave_netlink.socket import NETLINK_NETFILTER
from weave_npc.service.cluster import NAMESPACES

CHANGES = 100_000
_PODS = 300
# All in one namespace; the first two run on the node. Policies let the client reach the server.
_CLIENT, _SERVER, _STRANGER, _OTHER, _NEW = (cluster.TEAMS * app for app in range(5))
_CLIENT_APP, _SERVER_APP, _OTHER_APP, _NEW_APP = 0, 1, 3, 11
_ELSEWHERE = 1
_PORT = cluster.OPEN_PORT
# Ports that packets come from, by which they are counted.
_ALLOWED, _FORBIDDEN = 4000, 4001
_PACKETS = 8
_PAUSE_S = 0.001
_PATIENCE_S = 30
# linux/netfilter/nfnetlink.h: the group of nf_tables.
_TABLES = 1 << 7 - 1
# linux/netfilter/nf_tables.h: the last message about each transaction.
_NEW_GENERATION = SUBSYSTEM << 8 | 15
_TALLY = f"""table inet tally {{
 chain before {{
  type filter hook prerouting priority -400;
  udp sport {_ALLOWED} counter
  udp sport {_FORBIDDEN} counter
 }}
 chain after {{
  type filter hook postrouting priority 400;
  udp sport {_ALLOWED} counter
  udp sport {_FORBIDDEN} counter
 }}
}}
"""

Changes = AsyncIterator[None]


async def _policies(made: Service) -> Changes:
    """Come, go and change; one that lets the client in is always there."""
    for number in itertools.count():
        for name, apps in (
            ("second", (_CLIENT_APP, number % 7 + 4)),
            ("first", None),
            ("third", (number % 5 + 4,)),
            ("first", (_CLIENT_APP,)),
            ("second", None),
            ("third", None),
        ):
            if apps is None:
                await made.api.delete(_path(name))
            else:
                await made.api.put(_path(name), _ingress(_SERVER_APP, *apps))
            yield


async def _labels(made: Service) -> Changes:
    """A pod is one of those that may reach the server, then it is not."""
    for app in itertools.cycle((_CLIENT_APP, _OTHER_APP)):
        await made.api.put(cluster.pod_path(_OTHER), _pod(_OTHER, app))
        yield


async def _peers(made: Service) -> Changes:
    """A pod that may reach the server comes and goes."""
    while True:
        await made.api.put(cluster.pod_path(_NEW), _pod(_NEW, _CLIENT_APP))
        yield
        await made.api.delete(cluster.pod_path(_NEW))
        yield


async def _namespaces(made: Service) -> Changes:
    """The pods of a namespace may reach the server, then they may not."""
    name = cluster.team(_ELSEWHERE)
    for env in itertools.cycle(("test", "production")):
        item = {"metadata": {"name": name, "labels": {"env": env}}}
        await made.api.put(f"{NAMESPACES}/{name}", item)
        yield


async def _subjects(made: Service) -> Changes:
    """Another policy selects the server. It allows the same."""
    for app in itertools.cycle((_NEW_APP, _SERVER_APP)):
        await made.api.put(cluster.pod_path(_SERVER), _pod(_SERVER, app))
        yield


async def _local_pods(made: Service) -> Changes:
    """A pod of the node ends and starts."""
    number = cluster.TEAMS + _ELSEWHERE
    while True:
        await made.retire(number)
        yield
        await made.admit(number)
        yield


KINDS: dict[str, Callable[[Service], Changes]] = {
    "policies": _policies,
    "labels of pods": _labels,
    "pods of other nodes": _peers,
    "labels of namespaces": _namespaces,
    "the policies of a pod": _subjects,
    "pods of the node": _local_pods,
}


def rows(folder: Path, tell: Callable[[str], None], changes: int) -> list[Row]:
    """As many changes in all, in equal parts of each kind."""
    with policy_host([]) as host:
        host.space.run("sh", "-c", f"echo '{_TALLY}' | nft -f -")
        return host.space.call(lambda: asyncio.run(_rows(host, folder, tell, changes)))


async def _rows(
    host: PolicyHost, folder: Path, tell: Callable[[str], None], changes: int
) -> list[Row]:
    found = []
    lost = sent = 0
    each = -(-changes // len(KINDS))
    async with service.running(folder, _PODS, 0) as made, _commits() as commits:
        await made.api.put(_path("first"), _ingress(_SERVER_APP, _CLIENT_APP))
        await made.api.put(_path("other"), _ingress(_NEW_APP, _CLIENT_APP))
        await made.admit_all(_PODS)
        with undisturbed(made.process.pid):
            for kind, change in KINDS.items():
                tell(f"  {each:,} changes of {kind}")
                before = _counts(host)
                with _traffic(host):
                    await _make(each, change(made), commits)
                allowed, forbidden, passed, leaked = (
                    now - then for now, then in zip(_counts(host), before, strict=True)
                )
                lost, sent = lost + allowed - passed, sent + allowed
                what = f"forbidden packets that pass during {each:,} changes of {kind}"
                found.append(Row(what, f"{leaked} of {forbidden:,}", "", leaked, 0))
    return [*found, Row("allowed packets lost", f"{lost} of {sent:,}", "", lost, 0)]


async def _make(count: int, changes: Changes, commits: asyncio.Event) -> None:
    for _ in range(count):
        commits.clear()
        await anext(changes)
        try:
            async with asyncio.timeout(_PATIENCE_S):
                await commits.wait()
        except TimeoutError as error:
            raise BenchError("a change has not reached the kernel") from error


@asynccontextmanager
async def _commits() -> AsyncIterator[asyncio.Event]:
    """Is set after each transaction on the tables of this network namespace."""
    listener, happened = Listener(NETLINK_NETFILTER, _TABLES), asyncio.Event()

    def read() -> None:
        if any(message.kind == _NEW_GENERATION for message in listener.read()):
            happened.set()

    loop = asyncio.get_running_loop()
    loop.add_reader(listener.fileno(), read)
    try:
        yield happened
    finally:
        loop.remove_reader(listener.fileno())
        listener.close()


@contextmanager
def _traffic(host: PolicyHost) -> Iterator[None]:
    """Sends a few thousand packets a second of each kind, from a thread of its own.

    They are never answered, so each of them is judged.
    """
    server = cluster.address(_SERVER)
    packets = [
        datagram(cluster.address(_CLIENT), server, _ALLOWED, _PORT),
        datagram(cluster.address(_STRANGER), server, _FORBIDDEN, _PORT),
        datagram(cluster.address(_CLIENT), server, _FORBIDDEN, _PORT + 1),
    ]
    volley = Volley.of(list(map(host.framed, packets)) * _PACKETS)
    ends = threading.Event()

    def send() -> None:
        while not ends.wait(_PAUSE_S):
            volley.send(host.wire)

    thread = threading.Thread(target=send)
    thread.start()
    try:
        yield
    finally:
        ends.set()
        thread.join()


def _counts(host: PolicyHost) -> list[int]:
    """Packets that came: allowed, forbidden; packets that passed: allowed, forbidden."""
    rules = json.loads(host.space.run("nft", "-j", "list", "table", "inet", "tally"))
    expressions = [item["rule"]["expr"] for item in rules["nftables"] if "rule" in item]
    return [each[-1]["counter"]["packets"] for each in expressions]


def _ingress(app: int, *peers: int) -> Object:
    """Lets some applications of the namespace reach another one, and those of some namespaces."""
    sources: list[Object] = [_pods(peer) for peer in peers]
    sources.append(
        {"namespaceSelector": {"matchLabels": {"env": "production"}}} | _pods(_OTHER_APP)
    )
    spec = {
        **_pods(app),
        "ingress": [{"from": sources, "ports": [{"protocol": "UDP", "port": _PORT}]}],
    }
    return {"metadata": {"namespace": cluster.team(0)}, "spec": spec}


def _path(name: str) -> str:
    return f"{cluster.policy_path(0).rpartition('/')[0]}/{name}"


def _pod(number: int, app: int) -> Object:
    """A small object: the stand-in of the API server keeps all that ever was."""
    found = cluster.pod(number, app)
    del found["metadata"]["managedFields"]
    return found | {"spec": {"nodeName": found["spec"]["nodeName"], "containers": []}}


def _pods(app: int) -> Object:
    return {"podSelector": {"matchLabels": {"app": f"app-{app:02d}"}}}
