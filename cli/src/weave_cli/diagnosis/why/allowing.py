"""The command that prints the rules for a connection that no rule allows."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from weave.npc.v1.npc_pb2 import DENIAL_NO_RULE
from weave_cli.diagnosis.why import way
from weave_cli.diagnosis.why.facts import Case, End, Place, nickname
from weave_cli.diagnosis.why.steps import Step
from weave_cli.policies.record import words
from weave_cli.policies.record.joining import NODE, OUTSIDE, POD, UNKNOWN
from weave_client import Party


def lines(case: Case, found: Sequence[Step]) -> Iterator[str]:
    """None where such rules would be for the wrong ends, or could not help."""
    stopping = {step.part for step in found if step.is_blocking}
    if "policies" not in stopping or "service" in stopping or case.policies is None:
        return
    if case.masqueraded_as or way.may_be_service(case):
        return
    domain = case.domain.domain if case.domain else ""
    ends = _party(case, case.source), _party(case, case.destination, domain)
    command = words.allow_command(*ends, case.protocol, case.port)
    denials = {each.denial for each in case.policies.directions if not each.allowed}
    if command and denials == {DENIAL_NO_RULE}:
        yield "To print the rules that allow it:"
        yield f"  {command}"


def _party(case: Case, end: End, domain: str = "") -> Party:
    if end.place is Place.OUTSIDE:
        return Party(OUTSIDE, address="" if end.is_example else end.bare, domain=domain)
    if end.place in (Place.NODE, Place.REMOTE_NODE):
        return Party(NODE, name=nickname(case.answers, end.peer))
    namespace, _, name = end.name.partition("/")
    return Party(POD, namespace, name) if name else Party(UNKNOWN)
