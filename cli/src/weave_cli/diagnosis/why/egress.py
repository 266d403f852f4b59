"""The gateway through which a pod with an egress address leaves the cluster."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from weave.router.v1 import router_pb2 as pb
from weave_cli.diagnosis.egress import name_of
from weave_cli.diagnosis.why.facts import Case, Place
from weave_cli.diagnosis.why.steps import Result, Step, passes, stops

_PART = "egress"


def choice(case: Case) -> pb.EgressChoice | None:
    """What the router of the source has chosen. None: the packets leave as usual."""
    view = case.source_sandbox and case.source_sandbox.view
    return view.egress if view and view.HasField("egress") else None


def steps(case: Case) -> Iterator[Step]:
    """The gateway and its address, or why there is none."""
    if case.destination.is_example:
        yield from _of_any_address(case)
    elif found := choice(case):
        yield _step(found.selector, found.gateway)


def _of_any_address(case: Case) -> Iterator[Step]:
    """The entries of the pod, up to the first one that is for all destinations."""
    router, source = case.answers.router, case.source
    for entry in router.egress if router and source.place is Place.POD else ():
        if not any(source.bare in pod.addresses for pod in entry.pods):
            continue
        for gateway in (g for g in entry.gateways if g.family == source.address.family):
            step = _step(f"{entry.namespace}/{entry.name}", gateway)
            if not entry.to:
                yield step
                return
            yield replace(step, result=Result.NOTE, text=f"to {', '.join(entry.to)}: {step.text}")


def _step(selector: str, gateway: pb.EgressGateway) -> Step:
    if gateway.HasField("peer"):
        node = "this node" if gateway.local else name_of(gateway.peer)
        via = f", behind the relay {name_of(gateway.via)}" if gateway.HasField("via") else ""
        return passes(_PART, f"{selector} leaves as {gateway.address}; the gateway is {node}{via}")
    text = f"{selector} leaves only with an egress address, and has no gateway: {gateway.reason}"
    if gateway.no_address:
        return stops(_PART, text, f"Add an IPv{gateway.family} address to the entry in `egress`")
    advice = (
        "Put the address on a device of a node that this one reaches. See `weave status egress`"
    )
    return stops(_PART, text, advice)
