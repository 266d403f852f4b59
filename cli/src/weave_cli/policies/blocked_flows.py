"""What `flows` adds to the blocked connections of the present: another cause, or a remedy."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from weave_cli.policies.record import blame
from weave_cli.policies.record.joining import OUTSIDE, UNKNOWN
from weave_cli.policies.record.offers import Offers
from weave_client import End, Flow, Party

BLOCKED = "blocked"


@dataclass(frozen=True, slots=True)
class Judged:
    """`excuse` says why no policy is to blame for a blocked connection."""

    flow: Flow
    excuse: str = ""


def judged(flows: Sequence[Flow]) -> list[Judged]:
    """Finds the excuses. The excused ones come last."""
    found = (Judged(flow, _excuse(flow) if flow.state == BLOCKED else "") for flow in flows)
    return sorted(found, key=lambda each: bool(each.excuse))


def remedies(listed: Iterable[Judged], offers: Offers) -> Iterator[str]:
    """The lines for the calls that lack a rule, the most frequent first."""
    blamed = [each.flow for each in listed if not each.excuse and each.flow.lacks_rule]
    for flow in sorted(blamed, key=lambda each: -each.connections):
        ends = _party(flow.source), _party(flow.destination)
        yield from offers.lines(*ends, flow.protocol, flow.destination.port)


def _excuse(flow: Flow) -> str:
    source, target, service = flow.source, flow.destination, flow.service
    if service and (service.address, service.port) == (target.address, target.port):
        return blame.not_translated(service.name, flow.protocol, target.port)
    if any(end.kind == UNKNOWN and not end.name for end in (source, target)):
        return blame.NO_POD
    if flow.is_allowed:
        return blame.ALLOWED_NOW
    return blame.LATE_ANSWER if flow.is_late_answer else ""


def _party(end: End) -> Party:
    address = end.address if end.kind == OUTSIDE else ""
    return Party(end.kind, end.namespace, end.object_name, address=address, domain=end.domain)
