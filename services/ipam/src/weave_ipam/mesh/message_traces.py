"""Lets the trace of an ADD continue at the peer that is asked for addresses.

While traces are off, nothing is added to a message or read from it.
"""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext

from google.protobuf.message import DecodeError

from weave.ipam.v1 import ring_pb2
from weave_model.peer import PeerName
from weave_runtime.observability import telemetry

_tracer = telemetry.tracer(__name__)


def asking(peer: PeerName, parent: str) -> AbstractContextManager[object]:
    """A span for a message to a peer. Without a parent there is none."""
    return _span("ask a peer for addresses", peer, parent)


def answering(peer: PeerName, payload: bytes) -> AbstractContextManager[object]:
    """A span for the answer to a message, if the message belongs to a trace."""
    if not telemetry.is_on():
        return nullcontext()
    try:
        parent = ring_pb2.SpaceMessage.FromString(payload).traceparent
    except DecodeError:
        parent = ""
    return _span("answer a peer that asks for addresses", peer, parent)


def with_trace(payload: bytes) -> bytes:
    """The message with the current span."""
    # The fields of two messages in a row are those of one message.
    trace = ring_pb2.SpaceMessage(traceparent=telemetry.traceparent())
    return payload + trace.SerializeToString()


def _span(name: str, peer: PeerName, parent: str) -> AbstractContextManager[object]:
    if not parent:
        return nullcontext()
    return _tracer.span(name, parent=parent, attributes={"peer": str(peer)})
