"""A cluster that exists only in this process. Equal seeds give equal clusters."""

from __future__ import annotations

import asyncio
import datetime as dt
import random
import time
from collections.abc import AsyncIterator, Iterator, Mapping
from dataclasses import dataclass, replace

from weave.gossip.v1 import gossip_pb2
from weave_cli.sources.answers import Answers
from weave_cli.web.model import Arc, Cluster, Limit, Node, Pod, Ring
from weave_cli.web.problems import problems
from weave_client import Cause, Decision, Edge, End, Flow, Flows, Party, Path, Record, Verdict

UNIVERSE = "10.32.0.0/12"
# As in the mesh, see docs/adr/0006.
_MAX_LINKS = 14
_PODS = 30
_ADDRESSES = 1 << 20
_PERIOD_S = 1.0
# The workloads of the simulated cluster, and which of them may connect to which port.
WORKLOADS = {
    "shop/web": ("shop/cart", 8080),
    "shop/cart": ("shop/db", 5432),
    "shop/db": ("monitoring/collector", 4317),
    "mail/api": ("mail/queue", 5672),
    "mail/queue": ("shop/db", 5432),
    "monitoring/collector": ("shop/web", 9090),
}
_DENIED = ("mail/queue", "shop/db")
_REASON = "ingress denied: NetworkPolicy shop/db selects the destination, and no rule allows it"
_OPEN = "egress allowed: no policy decides"


@dataclass(frozen=True, slots=True)
class _Cut:
    """Packets between these positions in `nodes` are lost."""

    ends: frozenset[int]


class SimulatedCluster:
    """The first node is the one that serves the page."""

    has_all_flows = False
    most_verdicts = 5000

    def __init__(
        self, nodes: int, seed: int = 1, workloads: Mapping[str, tuple[str, int]] = WORKLOADS
    ) -> None:
        self._random = random.Random(seed)
        self._workloads = workloads
        self._nodes = tuple(self._node(number) for number in range(nodes))
        self._links = self._make_links()
        self._cuts: set[_Cut] = set()
        self._away: set[int] = set()
        self._rings = (Ring(UNIVERSE, float(_ADDRESSES), self._arcs()),)
        self._pods = self._make_pods()

    def cut(self, one: int, other: int) -> None:
        """Loses all packets between two nodes. They still have a way through others."""
        self._cuts.add(_Cut(frozenset((one, other))))

    def isolate(self, number: int) -> None:
        """Makes a node unreachable."""
        self._away.add(number)

    def heal(self) -> None:
        """Ends all faults."""
        self._cuts.clear()
        self._away.clear()

    async def cluster(self) -> Cluster:
        """The current state."""
        lost = {cut.ends for cut in self._cuts}
        nodes = tuple(
            replace(node, is_reachable=number not in self._away, pods=len(self._pods[node.peer]))
            for number, node in enumerate(self._nodes)
        )
        cluster = Cluster(
            nodes=nodes,
            links=tuple(
                link
                for link in self._links
                if frozenset(link) not in lost and not self._away.intersection(link)
            ),
            paths=tuple(self._path(number) for number in range(1, len(nodes))),
            limits=tuple(
                Limit(self._nodes[one].peer, self._nodes[other].peer, 0)
                for ends in sorted(map(sorted, lost))
                if not self._away.intersection(ends)
                for one, other in (ends, ends[::-1])
            ),
            rings=self._rings,
        )
        gossip = gossip_pb2.GetStatusResponse()
        if away := ", ".join(node.name for node in nodes if not node.is_reachable):
            cause, remedy = f"the mesh does not reach {away}", "Start their agents"
            gossip.problem_list.add(
                service="gossip", kind="peers-unreachable", cause=cause, remedy=remedy
            )
        return replace(cluster, problems=tuple(problems(Answers(gossip), cluster, {})))

    async def flows(self) -> AsyncIterator[Flows]:
        """Some connections each second, as npc reports them."""
        while True:
            yield Flows(self.new_flows(), 0)
            await asyncio.sleep(_PERIOD_S)

    def new_flows(self) -> tuple[Flow, ...]:
        """The connections of one second."""
        return tuple(self._flow() for _ in range(self._random.randrange(1, 12)))

    async def records(
        self, last: dt.timedelta, namespace: str
    ) -> tuple[list[Record], dict[str, str]]:
        """Each workload calls its server."""
        now, edges = dt.datetime.fromtimestamp(time.time(), dt.UTC), []
        for number, (source, (destination, port)) in enumerate(self._workloads.items(), 1):
            ends = (each.split("/") for each in (source, destination))
            one, other = (Party("pod", at, name, "Pod", {"app": name}) for at, name in ends)
            edge = Edge(one, other, "local", "TCP", port, now, answered=37 * number)
            if (source, destination) == _DENIED:
                edge = replace(edge, answered=0, blocked=41, is_allowed=False, reasons=(_REASON,))
            if namespace in ("", one.namespace, other.namespace):
                edges.append(edge)
        return [Record("n1", now - last, now, ("*",), tuple(edges))], {}

    def pods(self, peer: str = "") -> Iterator[Pod]:
        """The pods of one node, or of all."""
        for each in [peer] if peer else self._pods:
            yield from self._pods.get(each, ())

    async def verdict(self, source: str, destination: str, port: int) -> Verdict:
        """Only one pair of workloads is denied."""
        is_denied = all(
            end.startswith(name) for end, name in zip((source, destination), _DENIED, strict=True)
        )
        reason = _REASON if is_denied else "ingress allowed: no policy selects the destination"
        decision = Decision("ingress", is_allowed=not is_denied, reason=reason, nearest="")
        egress = Decision("egress", is_allowed=True, reason=_OPEN, nearest="")
        connection = f"TCP {source} -> {destination} port {port}"
        return Verdict(not is_denied, connection, (egress, decision))

    async def why(self, source: str, destination: str, port: int) -> str:
        """The same verdict as text."""
        verdict = await self.verdict(source, destination, port)
        word = "No fault was found." if verdict.is_allowed else "The connection fails:"
        return f"{verdict.connection}\n\n{word} {verdict.decisions[-1].reason}"

    def _node(self, number: int) -> Node:
        return Node(
            peer=f"7a:9f:c0:d4:{number >> 8:02x}:{number & 0xFF:02x}",
            name=f"n{number + 1}",
            is_self=number == 0,
            is_reachable=True,
            address=f"192.0.2.{number + 1}" if number < 254 else f"198.51.100.{number - 253}",
            pods=0,
        )

    def _make_links(self) -> tuple[tuple[int, int], ...]:
        """A ring of nodes and random chords, or all pairs of a small cluster."""
        count = len(self._nodes)
        if count <= _MAX_LINKS:
            return tuple((one, other) for one in range(count) for other in range(one + 1, count))
        links = {(number, number + 1) for number in range(count - 1)} | {(0, count - 1)}
        links |= {
            (min(pair), max(pair))
            for pair in (
                self._random.sample(range(count), 2) for _ in range(count * (_MAX_LINKS // 2 - 1))
            )
        }
        return tuple(sorted(links))

    def _arcs(self) -> tuple[Arc, ...]:
        """Equal shares, then some blocks that were given away."""
        size = 1 / len(self._nodes)
        arcs = []
        for number, node in enumerate(self._nodes):
            other = self._random.choice(self._nodes) if number % 5 == 4 else node
            arcs += [
                Arc(node.peer, number * size, size * 3 / 4),
                Arc(other.peer, (number + 3 / 4) * size, size / 4),
            ]
        return tuple(arcs)

    def _make_pods(self) -> dict[str, tuple[Pod, ...]]:
        return {
            node.peer: tuple(
                Pod(
                    f"{name}-{number}{index:02}",
                    (f"10.{32 + number // 256}.{number % 256}.{index + 2}",),
                    {"app": name.partition("/")[2]},
                )
                for index, name in enumerate(
                    self._random.choices(tuple(self._workloads), k=self._random.randrange(3, _PODS))
                )
            )
            for number, node in enumerate(self._nodes)
        }

    def _path(self, number: int) -> Path:
        is_cut = any({0, number} == cut.ends for cut in self._cuts)
        others = set(range(1, len(self._nodes))) - self._away - {number}
        is_lost = number in self._away or (is_cut and not others)
        round_trip_ms = 0.0 if is_lost else round(self._random.uniform(0.3, 0.9), 1)
        return Path(
            peer=self._nodes[number].peer,
            kind="none" if is_lost else "relay" if is_cut else "vxlan",
            state="failed" if is_lost else "established",
            via=self._nodes[min(others)].peer if is_cut and not is_lost else "",
            is_encrypted=False,
            mtu=0 if is_lost else 1450,
            round_trip=dt.timedelta(milliseconds=round_trip_ms),
            loss_percent=0 if is_lost or number % 2 else 3,
            fault="no answer through the tunnel" if is_lost or is_cut else "",
            cause=Cause.NO_ANSWER if is_lost or is_cut else Cause.NONE,
            transport="blocked" if is_lost else "relay" if is_cut else "vxlan",
        )

    def _flow(self) -> Flow:
        source = self._random.choice(tuple(self._workloads))
        destination, port = self._workloads[source]
        is_blocked = (source, destination) == _DENIED
        return Flow(
            time=dt.datetime.fromtimestamp(0, dt.UTC),
            state="blocked" if is_blocked else "new",
            connections=self._random.randrange(1, 4),
            direction="egress",
            protocol="TCP",
            source=End(f"{source}-00", "10.32.0.2", 0),
            destination=End(f"{destination}-11", "10.32.1.3", port),
            service=None,
            reasons=(_REASON,) if is_blocked else (),
        )
