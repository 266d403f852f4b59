"""Sends new and blocked connections of this node's pods to an OpenTelemetry collector."""

from __future__ import annotations

import logging
from contextlib import aclosing

from weave_model.errors import DomainError
from weave_npc.core.verdicts.observation import End, Observed
from weave_npc.flows.flows import Flows, Question
from weave_runtime.observability.exports import FLOW_LOGGER
from weave_runtime.rpc.messages import write_address
from weave_runtime.tasks.retried import Retried

# Its lines go to the collector only.
_flows = logging.getLogger(FLOW_LOGGER)
_flows.propagate = False


async def send(flows: Flows) -> None:
    """Runs until it is cancelled. Policies are enforced even if the kernel reports nothing."""
    _flows.setLevel(logging.INFO)
    try:
        async with aclosing(flows.follow(Question())) as parts:  # type: ignore[type-var]
            async for found in parts:
                for flow in found.flows:
                    _flows.info("%s", _text(flow), extra=_fields(flow))
                if found.left_out:
                    _flows.info("left out connections", extra={"weave.connections": found.left_out})
    except (DomainError, OSError) as error:
        Retried("send connections to the collector").failed(error, is_lasting=True)


def _text(flow: Observed) -> str:
    """For example "new TCP shop/web -> shop/db port 5432"."""
    port = f" port {flow.destination.port}" if flow.destination.port else ""
    protocol = flow.protocol or "IP"
    ends = f"{_name(flow.source)} -> {_name(flow.destination)}{port}"
    return f"{flow.state.name.lower()} {protocol} {ends}"


def _fields(flow: Observed) -> dict[str, str | int]:
    """Attributes with the names of OpenTelemetry's semantic conventions, where it has some."""
    fields: dict[str, str | int] = {
        "network.transport": (flow.protocol or "").lower(),
        "source.address": write_address(flow.source.address),
        "destination.address": write_address(flow.destination.address),
        "destination.port": flow.destination.port,
        "weave.source": flow.source.name,
        "weave.destination": flow.destination.name,
        "weave.state": flow.state.name.lower(),
        "weave.direction": flow.direction,
        "weave.connections": flow.amount.connections,
        "weave.policies": "; ".join(flow.reasons),
    }
    if flow.destination.domain:
        fields["weave.domain"] = flow.destination.domain
    if flow.service:
        fields["weave.service"] = f"{_name(flow.service)}:{flow.service.port}"
    return fields


def _name(end: End) -> str:
    return end.name or write_address(end.address)
