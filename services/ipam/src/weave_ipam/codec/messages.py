"""Messages to one peer."""

from __future__ import annotations

from weave.ipam.v1 import ring_pb2
from weave_ipam.codec.values import (
    parse,
    prefix_from_proto,
    prefix_to_proto,
    prefixes_to_proto,
    read_epoch,
)
from weave_ipam.core.values.documents import (
    Acknowledgement,
    ClaimQuestion,
    Message,
    SpaceDenied,
    SpaceRequest,
)

# A peer may send any text. One sentence is enough for the log.
MAX_REASON = 500


def encode_message(message: Message) -> bytes:
    """Encodes a message to one peer."""
    within = prefix_to_proto(message.within)
    family = int(message.within.family)
    match message:
        case SpaceRequest():
            request = ring_pb2.SpaceRequest(
                family=family, within=within, epoch=message.epoch, in_use=message.in_use
            )
            return ring_pb2.SpaceMessage(request=request).SerializeToString()
        case SpaceDenied():
            reason = message.reason[:MAX_REASON]
            denied = ring_pb2.SpaceDenied(
                family=family, within=within, reason=reason, resting=message.quarantined
            )
            return ring_pb2.SpaceMessage(denied=denied).SerializeToString()
        case ClaimQuestion():
            question = ring_pb2.ClaimQuestion(universe=within, number=message.number)
            return ring_pb2.SpaceMessage(question=question).SerializeToString()
        case Acknowledgement():
            acknowledgement = ring_pb2.Acknowledgement(
                universe=within,
                number=message.number,
                epoch=message.epoch,
                owned=prefixes_to_proto(message.owned),
                used=prefixes_to_proto(message.used),
            )
            return ring_pb2.SpaceMessage(acknowledgement=acknowledgement).SerializeToString()


def decode_message(payload: bytes) -> Message | None:
    """Decodes a message. Returns None for a kind that only newer peers know. Raises ValueError."""
    message = ring_pb2.SpaceMessage()
    parse(message, payload)
    match message.WhichOneof("body"):
        case "request":
            request = message.request
            epoch = read_epoch(request.epoch)
            return SpaceRequest(prefix_from_proto(request.within), epoch, request.in_use)
        case "denied":
            denied = message.denied
            return SpaceDenied(
                prefix_from_proto(denied.within), denied.reason[:MAX_REASON], denied.resting
            )
        case "question":
            question = message.question
            return ClaimQuestion(prefix_from_proto(question.universe), question.number)
        case "acknowledgement":
            told = message.acknowledgement
            return Acknowledgement(
                prefix_from_proto(told.universe),
                told.number,
                read_epoch(told.epoch),
                tuple(map(prefix_from_proto, told.owned)),
                tuple(map(prefix_from_proto, told.used)),
            )
        case _:
            return None
