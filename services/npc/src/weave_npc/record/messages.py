"""The record as a protobuf message, with the verdicts that a caller asks for."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from weave.npc.v1 import npc_pb2 as pb
from weave_npc.core.record.edges import Counts, Edge, Party
from weave_npc.core.record.verdicts import Judge, reasons
from weave_npc.core.verdicts.verdict import Decision
from weave_npc.record.recorder import Excerpt
from weave_runtime.rpc.messages import write_time

_Row = tuple[Edge, Counts, Decision | None]


def fill(
    record: pb.Record,
    excerpt: Excerpt,
    judge: Judge | None,
    former: Judge | None,
    is_cancelled: Callable[[], bool],
) -> None:
    """Adds the edges. With `former`, only those about which the two judges disagree."""
    _set_times(record, excerpt.since_s, excerpt.until_s)
    for gap in excerpt.gaps:
        _set_times(record.gaps.add(), *gap)
    record.notes.extend(excerpt.period.notes)
    places: dict[Party, int] = {}
    for edge, counts, decision in _rows(excerpt, judge, former, is_cancelled):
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
            verdict=decision and ("allowed" if decision.allowed else "denied"),
            reasons=reasons(decision) if decision else (),
        )
    for party in places:
        record.parties.add(**party._asdict() | {"labels": dict(party.labels)})


def _rows(
    excerpt: Excerpt, judge: Judge | None, former: Judge | None, is_cancelled: Callable[[], bool]
) -> Iterator[_Row]:
    for edge, counts in excerpt.period.ledger.edges.items():
        if is_cancelled():
            return
        decision = judge.decide(edge) if judge else None
        before = former.decide(edge) if former else None
        # An edge that cannot be judged stays, so that the caller can say so.
        if not (decision and before and decision.allowed is before.allowed):
            yield edge, counts, decision


def _set_times(message: pb.Record | pb.Record.Gap, since_s: float, until_s: float) -> None:
    message.since_unix_s, message.since = since_s, write_time(since_s)
    message.until_unix_s, message.until = until_s, write_time(until_s)
