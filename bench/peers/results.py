"""The figures of a run, as JSON and as Markdown. Does no I/O."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field

PARTS = {
    "nodes": "between nodes, through tunnels",
    "local": "on one node",
    "agent": "a node's agent",
    "policies": "between nodes, with 1,000 policies",
    "direct": "between nodes, without tunnels",
    "large": "from the POST of large policies until they let a packet pass, ms",
}
MEASURES = "one TCP stream", "round trips", "nginx", "new connections"


@dataclass(frozen=True, slots=True)
class Ratio:
    """The median and the quartiles of the rate of `ours` divided by that of `peer`."""

    part: str
    ours: str
    peer: str
    measure: str
    median: float
    low: float
    high: float
    # The medians of both, with their unit.
    our_figure: str
    peer_figure: str


@dataclass(frozen=True, slots=True)
class Results:
    machine: str
    # The version and the settings of each network.
    networks: dict[str, str] = field(default_factory=dict)
    ratios: list[Ratio] = field(default_factory=list)
    # By measure and network.
    agents: dict[str, dict[str, float]] = field(default_factory=dict)
    large: dict[str, dict[str, float]] = field(default_factory=dict)

    def to_json(self) -> str:
        return json.dumps(asdict(self), indent=2) + "\n"

    @classmethod
    def from_json(cls, text: str) -> Results:
        raw = json.loads(text)
        return cls(**raw | {"ratios": [Ratio(**each) for each in raw["ratios"]]})

    def of_part(self, part: str) -> list[Ratio]:
        return [each for each in self.ratios if each.part == part]

    def markdown(self) -> str:
        """A table for each part that has run."""
        blocks = [
            f"The machine has {self.machine}.",
            _table([["network", "version and settings"], *map(list, self.networks.items())]),
            "A ratio above 1 means that weave-net is faster. Brackets give the quartiles.",
        ]
        for part, title in PARTS.items():
            if ratios := self.of_part(part):
                blocks.append(_ratio_table(title, ratios))
        for part, figures in (("agent", self.agents), ("large", self.large)):
            if figures:
                names = list(next(iter(figures.values())))
                rows = [[key, *(f"{each[n]:.0f}" for n in names)] for key, each in figures.items()]
                blocks.append(_table([[PARTS[part], *names], *rows]))
        return "\n\n".join(blocks) + "\n"


def _ratio_table(title: str, ratios: Sequence[Ratio]) -> str:
    rows: dict[tuple[str, str], dict[str, str]] = {}
    for each in ratios:
        cell = f"{each.median:.2f} ({each.low:.2f} to {each.high:.2f})"
        rows.setdefault((each.ours, each.peer), {})[each.measure] = cell
    lines = [[*pair, *(cells[name] for name in MEASURES)] for pair, cells in rows.items()]
    return _table([[title, "against", *MEASURES], *lines])


def _table(rows: Sequence[Sequence[str]]) -> str:
    head, *body = (f"| {' | '.join(row)} |" for row in rows)
    return "\n".join([head, "|---" * len(rows[0]) + "|", *body])
