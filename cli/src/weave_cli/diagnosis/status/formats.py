"""The formats of `weave report`."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence

from weave_cli.console import text
from weave_cli.diagnosis.states import path_state
from weave_cli.diagnosis.status.report import report
from weave_cli.sources.answers import Answers, paths_of
from weave_client import Path

_COLUMNS = (
    "NODE",
    "PEER",
    "REACHABLE",
    "UNDERLAY",
    "PATH",
    "STATE",
    "MTU",
    "RTT",
    "LOSS",
    "ADDRESSES",
)
_UNKNOWN = "-"


def as_json(answers: Answers) -> str:
    """Everything, with the field names of Weave Net."""
    return json.dumps(report(answers), indent=4)


def as_yaml(answers: Answers) -> str:
    """The same as `as_json`. The first line separates it from an earlier one."""
    # Its import takes as long as the rest of the command.
    import yaml

    found: str = yaml.safe_dump(
        report(answers), sort_keys=False, allow_unicode=True, explicit_start=True
    )
    return found.rstrip("\n")


def as_table(answers: Answers) -> str:
    """One line for each node of the mesh: its path from here, and its share of the addresses."""
    lines = text.Columns().lines([_COLUMNS, *_rows(answers)])
    return "\n".join([*lines, *answers.problems.values()])


FORMATS: dict[str, Callable[[Answers], str]] = {"json": as_json, "yaml": as_yaml, "wide": as_table}


def _rows(answers: Answers) -> Iterator[Sequence[str]]:
    paths = {path.peer: path for path in paths_of(answers)}
    families = answers.ipam.families if answers.ipam else []
    shares = {share.peer: share.addresses for family in families[:1] for share in family.shares}
    for peer in answers.gossip.peers if answers.gossip else []:
        path = paths.get(peer.name)
        way = (
            (
                path.label,
                path_state(path),
                str(path.mtu or _UNKNOWN),
                _rtt(path.round_trip.total_seconds()),
                _loss(path),
            )
            if path
            else (_UNKNOWN,) * 5
        )
        underlay = next(iter(peer.underlay_addresses), _UNKNOWN)
        reachable = "yes" if peer.reachable else "no"
        owned = shares.get(peer.name, _UNKNOWN)
        yield peer.nickname, peer.name, reachable, underlay, *way, owned


def _loss(path: Path) -> str:
    """The loss since the latest failure. It says nothing during a failure."""
    is_tested = path.state == "established"
    return f"{path.loss_percent}%" if is_tested else _UNKNOWN


def _rtt(seconds: float) -> str:
    return text.rtt(seconds) if seconds else _UNKNOWN
