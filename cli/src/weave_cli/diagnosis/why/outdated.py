"""Old UDP connections to a pod that is gone.

Connection tracking keeps the endpoint of a Service as long as a client sends from the same port.
"""

from __future__ import annotations

from collections.abc import Iterator

from weave_cli.diagnosis.why import far
from weave_cli.diagnosis.why.ends import Ends
from weave_cli.diagnosis.why.facts import Case, End, Place, Translation
from weave_cli.diagnosis.why.steps import Result, Step
from weave_client import Node, ServiceError
from weave_model.prefix import Prefix

_MOST_ASKED = 3


def find(node: Node, ends: Ends, source: End, translation: Translation) -> tuple[str, ...]:
    """Addresses without a pod that the source still reaches through the Service."""
    if source.place is not Place.POD or not source.name:
        return ()
    try:
        flows = node.flows(source.name).flows
    except ServiceError:
        return ()
    asked = translation.end.bare, translation.port
    found = {
        flow.destination.address
        for flow in flows
        if flow.protocol == "UDP" and flow.source.address == source.bare
        # Connections to the current pod are not outdated.
        if flow.service and (flow.service.address, flow.service.port) == asked
    } - {translation.pod.bare}
    others = (ends.find(Prefix.parse(address)) for address in sorted(found)[:_MOST_ASKED])
    return tuple(end.bare for end in others if _is_unused(node, end, source))


def steps(case: Case) -> Iterator[Step]:
    """Only connections from now on use the current pod."""
    for address in case.outdated:
        text = f"{case.source} still has a UDP connection to {address}, which no pod has"
        yield Step(
            "service", Result.NOTE, text, "Restart the client, or delete the entry with `conntrack`"
        )


def _is_unused(node: Node, end: End, source: End) -> bool:
    if end.place is not Place.REMOTE_POD:
        return end.place is Place.UNUSED
    told = far.ask(node, end, source, is_bound=True)
    return told is not None and not told.is_used
