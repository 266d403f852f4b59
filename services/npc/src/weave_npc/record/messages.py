"""The record as a protobuf message, with the verdicts that a caller asks for."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from weave.npc.v1 import npc_pb2 as pb
from weave_npc.core.record.edges import Counts, Edge, Party
from weave_npc.core.record.verdicts import Judge, Verdict
from weave_npc.record.recorder import Excerpt
from weave_runtime.rpc.messages import write_time

_Row = tuple[Edge, Counts, Verdict | None]


def fill(
    record: pb.Record,
    excerpt: Excerpt,
    judge: Judge | None,
    is_cancelled: Callable[[], bool],
) -> None:
    """Adds the edges. A judge with former policies leaves out those whose verdict stays."""
    _set_times(record, excerpt.since_s, excerpt.until_s)
    for gap in excerpt.gaps:
        _set_times(record.gaps.add(), *gap)
    record.notes.extend(excerpt.period.notes)
    places: dict[Party, int] = {}
    for edge, counts, verdict in _rows(excerpt, judge, is_cancelled):
        record.edges.add(
            source=places.setdefault(edge.source, len(places)),
            destination=places.setdefault(edge.destination, len(places)),
            direction=edge.direction,
            protocol=edge.protocol,
            port=edge.port,
            via=edge.via,
            answered=counts.answered,
            unanswered=max(0, counts.passed - counts.answered),
            blocked=counts.blocked,
            open=counts.open,
            last_unix_s=counts.last_s,
            last=write_time(counts.last_s),
            verdict=verdict and ("allowed" if verdict.allowed else "denied"),
            reasons=verdict.reasons if verdict else (),
            partial=verdict and verdict.is_partial,
            lacks_rule=verdict and verdict.lacks_rule,
        )
    for party in places:
        record.parties.add(**party._asdict() | {"labels": dict(party.labels)})


def _rows(
    excerpt: Excerpt, judge: Judge | None, is_cancelled: Callable[[], bool]
) -> Iterator[_Row]:
    for edge, counts in excerpt.period.ledger.edges.items():
        if is_cancelled():
            return
        verdict = judge.decide(edge) if judge else None
        # An edge that cannot be judged stays, so that the caller can say so.
        if not (verdict and verdict.is_unchanged):
            yield edge, counts, verdict


def _set_times(message: pb.Record | pb.Record.Gap, since_s: float, until_s: float) -> None:
    message.since_unix_s, message.since = since_s, write_time(since_s)
    message.until_unix_s, message.until = until_s, write_time(until_s)
