"""Turns the answer of `why` into text."""

from __future__ import annotations

from collections.abc import Iterator

from weave.diagnosis.v1.diagnosis_pb2 import WhyResponse
from weave_cli.console.text import printable
from weave_cli.diagnosis.why.steps import Result

_MARKS = {WhyResponse.Step.Result.Value(f"RESULT_{each.name}"): each.value for each in Result}


def printed(answer: WhyResponse) -> tuple[str, int]:
    """Returns the text, and the exit status: 1 for a fault."""
    return "\n".join(map(printable, _lines(answer))), int(is_fault(answer))


def is_fault(answer: WhyResponse) -> bool:
    """Whether something stops the connection, or should stop it and does not."""
    return answer.verdict not in (answer.VERDICT_WORKS, answer.VERDICT_NO_FAULT_FOUND)


def _lines(answer: WhyResponse) -> Iterator[str]:
    yield from (f"{name} does not answer." for name in answer.silent_nodes)
    if answer.node:
        yield f"{answer.node} answers:"
    yield from (answer.connection, "")
    for step in answer.steps:
        yield f"{_MARKS.get(step.result, Result.OPEN.value):<5} {step.part:<12} {step.text}"
    yield ""
    for trace in answer.traces:
        yield f"{trace.title}:"
        yield from (f"      {chain.verdict or '-':<8} {chain.name}" for chain in trace.chains)
        if trace.interface:
            yield f"      leaves through {trace.interface} with the source address {trace.source}"
        yield ""
    yield from answer.conclusion
