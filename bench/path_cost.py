"""The cost of the parts of a packet's path: TCP without one part, compared with TCP with all parts.

The routers are stopped, because they would restore the removed part. Rates vary much on a busy
machine. The CPU time of both ends for a gigabyte is more reliable.
"""

from __future__ import annotations

import contextlib
import statistics
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from bench import handmade
from bench.load import load
from bench.plugin import BenchError
from bench.throughput import Way
from weave_lab import Lab, Node
from weave_model.prefix import Family
from weave_router.core import naming

_TABLE = "inet weave"
_CHAINS = ("guard", "guard_in", "guard_out", "guard_fwd", "new_from", "new_out", "last_nat")
_UNTRACKED = "notrack accept"


@dataclass(frozen=True, slots=True)
class Part:
    """A change of the path. A function returns its `nft` commands for the listed table."""

    name: str
    commands: Callable[[str], str]


def _replacement(listing: str) -> str:
    return f"table {_TABLE}\ndelete table {_TABLE}\n{listing}"


def _tracked(listing: str) -> str:
    return _replacement(
        "\n".join(line for line in listing.splitlines() if _UNTRACKED not in line) + "\n"
    )


def _without(what: str) -> Callable[[str], str]:
    return lambda _: f"delete {what}\n"


PARTS = (
    Part("no table", _without(f"table {_TABLE}")),
    *(Part(f"no chain {chain}", _without(f"chain {_TABLE} {chain}")) for chain in _CHAINS),
    Part("packets of the underlay tracked", _tracked),
)
# This part is measured last. After its first routing rule, a kernel always uses the slower lookup.
_RULE = "a policy rule"


def table(lab: Lab, rounds: int, tell: Callable[[str], None]) -> str:
    """A Markdown table with the share of each part in the CPU time, between
    nodes and on one node."""
    nodes = [lab.node("n1"), lab.node("n2")]
    server, near = (nodes[0].add_pod(name) for name in ("server", "near"))
    far = nodes[1].add_pod("far")
    between = Way("between nodes", server.enter(), far.enter(), server.address)
    within = Way("on one node", server.enter(), near.enter(), server.address)
    for node in nodes:
        node.kill("router")
    handmade.make_bare(lab.layout.wire_netns)
    costs: dict[tuple[str, str], list[float]] = {}
    with handmade.vxlan() as by_hand:
        for number in range(rounds):
            for way in (between, within):
                costs.setdefault(("as it is", way.name), []).append(load(way).processor_s)
            costs.setdefault(("by hand", between.name), []).append(load(by_hand).processor_s)
            for part in PARTS:
                with _changed(nodes, part):
                    for way in (between, within):
                        costs.setdefault((part.name, way.name), []).append(load(way).processor_s)
            tell(f"  {number + 1} of {rounds}")
    for node in nodes:
        _run(node, "ip", "rule", "add", "iif", naming.VXLAN[Family.IPV4], "lookup", "99")
    for _ in range(rounds):
        for way in (between, within):
            costs.setdefault((_RULE, way.name), []).append(load(way).processor_s)
    lines = ["| path | between nodes, s/GB | on one node, s/GB |", "|---|---|---|"]
    for name in ("as it is", *(part.name for part in PARTS), _RULE, "by hand"):
        cells = [_cell(costs, name, way.name) for way in (between, within)]
        lines.append(f"| {name} | {' | '.join(cells)} |")
    return "\n".join(lines)


@contextlib.contextmanager
def _changed(nodes: list[Node], part: Part) -> Iterator[None]:
    listings = [_run(node, "nft", "list", "table", *_TABLE.split()) for node in nodes]
    for node, listing in zip(nodes, listings, strict=True):
        _run(node, "nft", "-f", "-", stdin=part.commands(listing))
    yield
    for node, listing in zip(nodes, listings, strict=True):
        _run(node, "nft", "-f", "-", stdin=_replacement(listing))


def _run(node: Node, *command: str, stdin: str | None = None) -> str:
    done = node.exec(command, stdin=stdin)
    if done.returncode:
        raise BenchError(f"{' '.join(command)}: {done.stderr.strip()}")
    return done.stdout


def _cell(costs: dict[tuple[str, str], list[float]], name: str, way: str) -> str:
    found, whole = costs.get((name, way)), costs["as it is", way]
    if found is None:
        return "-"
    ratio = statistics.median(a / b for a, b in zip(found, whole, strict=True))
    return f"{statistics.median(found):.3f} ({ratio - 1:+.1%})"
