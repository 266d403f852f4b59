"""A domain name as the destination. The command resolves none: npc knows what pods looked up."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from weave.npc.v1 import npc_pb2
from weave_cli.diagnosis.why.facts import Case, End, Place
from weave_cli.diagnosis.why.steps import Result, Step, unclear

_PART = "name"


def named(end: End, told: npc_pb2.ExplainResponse) -> End:
    """The destination with its domain name. A pod or node keeps its own name."""
    if end.place is not Place.OUTSIDE:
        return end
    address = f" ({told.destination_address})" if told.destination_address else ""
    return replace(end, name=f"{told.domain}{address}")


def steps(case: Case) -> Iterator[Step]:
    """What npc knows about the lookup."""
    told = case.domain or case.policies
    # This command follows Services itself.
    for note in (each for each in (told.notes if told else ()) if not each.assumes_no_service):
        yield Step(_PART, Result.STOPS if note.stops else Result.NOTE, note.text, note.advice)
    if case.domain and not case.domain.destination_address:
        text = (
            f"no connection was tried, because this node knows no address of {case.domain.domain}"
        )
        yield unclear(_PART, text, "Give an address as the destination to try one")
