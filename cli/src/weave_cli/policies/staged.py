"""`weave policy staged`: where the connections go that staged policies would block."""

from __future__ import annotations

import argparse
import json
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass, replace

from weave.npc.v1 import npc_pb2
from weave_cli.console import text
from weave_client import ANSWER_TIMEOUT_S, Node, errors_of


@dataclass(frozen=True, slots=True)
class Destination:
    """It has either `domain`, or `other`: an address, a node or the pods of a namespace."""

    domain: str
    other: str
    protocol: str
    port: int
    connections: int


@dataclass(frozen=True, slots=True)
class Staged:
    """One policy. `left_out` counts the connections to destinations that are not listed."""

    policy: str
    destinations: tuple[Destination, ...]
    left_out: int


def staged(node: Node, arguments: argparse.Namespace) -> tuple[str, int]:
    """What the pods of this node have connected to. Raises ServiceError."""
    return render(read(node), arguments.output), 0


def read(node: Node) -> list[Staged]:
    """Asks npc. Raises ServiceError."""
    request = npc_pb2.ListDropsRequest(destinations=True)
    with errors_of("npc"):
        answer = node.npc.ListDrops(request, timeout=ANSWER_TIMEOUT_S)
    return list(map(_read, answer.staged))


def render(parts: Iterable[Staged], output: str) -> str:
    """The sums of each policy, as "text" or "json". The parts may come from several nodes."""
    found = list(_summed(parts))
    if output == "json":
        return json.dumps(list(map(asdict, found)), indent=2)
    return "\n\n".join("\n".join(_lines(each)) for each in found) or "no policy is staged"


def _read(message: npc_pb2.ListDropsResponse.Staged) -> Staged:
    destinations = (
        Destination(each.domain, each.other, each.protocol, each.port, each.connections)
        for each in message.destinations
    )
    return Staged(message.policy, tuple(destinations), message.left_out)


def _summed(parts: Iterable[Staged]) -> Iterator[Staged]:
    counts: defaultdict[str, Counter[Destination]] = defaultdict(Counter)
    left_out: Counter[str] = Counter()
    for part in parts:
        left_out[part.policy] += part.left_out
        for each in part.destinations:
            counts[part.policy][replace(each, connections=0)] += each.connections
    for policy in sorted(left_out):
        summed = (replace(each, connections=count) for each, count in counts[policy].items())
        yield Staged(policy, tuple(sorted(summed, key=_order)), left_out[policy])


def _order(each: Destination) -> tuple[object, ...]:
    """Names come first. Those that one wildcard could allow stand together."""
    return each.other, each.domain.split(".")[::-1], each.protocol, each.port


def _lines(each: Staged) -> Iterator[str]:
    policy = text.printable(each.policy)
    if not each.destinations and not each.left_out:
        yield f"{policy}: no connection was seen that it would block in egress"
        return
    yield f"{policy} would block:"
    rows = [("NAME", "PORT", "CONNECTIONS"), *map(_row, each.destinations)]
    yield from (f"  {line}" for line in text.Columns().lines(rows))
    if not any(destination.domain for destination in each.destinations):
        yield "  npc knows names only for pods that a policy with domainNames selects"
    if each.left_out:
        yield f"  {each.left_out} more connections are not listed: there are too many destinations"


def _row(each: Destination) -> Sequence[str]:
    port = f"{each.port}/{each.protocol}" if each.protocol else "-"
    return each.domain or f"({each.other})", port, str(each.connections)
