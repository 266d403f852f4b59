"""The trace of an ADD continues at the peer that gives a block."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from weave_ipam.testing.cluster import cluster, seeded
from weave_runtime.observability import telemetry
from weave_runtime.testing.spans import recorded_spans

ASKS, ANSWERS = "ask a peer for addresses", "answer a peer that asks for addresses"


async def test_trace_of_an_allocation_continues_at_the_donor() -> None:
    with recorded_spans("ipam") as exporter:
        async with cluster(2, init=seeded(1)) as made:
            donor, asker = made.nodes
            with telemetry.tracer("test").span("ADD"):
                trace = telemetry.trace_id()
                await asker.address("web")
    spans: Sequence[Any] = exporter.get_finished_spans()

    asked = {span.context.span_id: span for span in spans if span.name == ASKS}
    answers = [span for span in spans if span.name == ANSWERS]
    assert answers
    for answer in answers:
        assert answer.parent.span_id in asked
        assert f"{answer.context.trace_id:032x}" == trace
        assert answer.attributes["peer"] == str(asker.name)
    assert {span.attributes["peer"] for span in asked.values()} == {str(donor.name)}
