"""The documents that peers publish: their parts of the ring, votes, and advice about space."""

from __future__ import annotations

from weave.ipam.v1 import ring_pb2
from weave_ipam.codec import format1
from weave_ipam.codec.values import (
    genesis_from_proto,
    parse,
    prefix_from_proto,
    prefix_to_proto,
    prefixes_to_proto,
    read_epoch,
)
from weave_ipam.core.pool.advice import MAX_ADVICE
from weave_ipam.core.values import documents
from weave_ipam.core.values.documents import (
    AcceptorState,
    Ballot,
    DocumentValue,
    PublishedValue,
    SpaceAdvice,
    Unreadable,
)
from weave_model.peer import PeerName
from weave_model.ring import Block, Claim, Ended, Grant, Received, RingDocument


def encode_document(value: PublishedValue) -> bytes:
    """Encodes any document that ipam publishes."""
    match value:
        case RingDocument():
            return encode_ring(value)
        case SpaceAdvice(free, leaving):
            message = ring_pb2.SpaceAdvice(free=min(free, MAX_ADVICE), leaving=leaving)
            return message.SerializeToString()
        case AcceptorState():
            return encode_acceptor(value)


def decode_document(topic: str, payload: bytes) -> DocumentValue:
    """Decodes a document. Returns `Unreadable` with the reason if that fails."""
    try:
        match topic:
            case documents.TOPIC_RING:
                return decode_ring(format1.ring(payload))
            case documents.TOPIC_PAXOS:
                return decode_acceptor(payload)
            case documents.TOPIC_SPACE:
                message = ring_pb2.SpaceAdvice()
                parse(message, payload)
                return SpaceAdvice(message.free, message.leaving)
            case _:
                return Unreadable(f"topic {topic!r} is not known")
    except ValueError as error:
        return Unreadable(str(error))


def encode_ring(document: RingDocument) -> bytes:
    """Encodes a ring document. Equal documents give equal bytes."""
    message = ring_pb2.RingDocument(
        universe=prefix_to_proto(document.universe),
        blocks=[
            ring_pb2.Block(prefix=prefix_to_proto(block.prefix), generation=block.generation)
            for block in document.blocks
        ],
        grants=[
            ring_pb2.Grant(
                prefix=prefix_to_proto(grant.prefix),
                generation=grant.generation,
                to=grant.to,
                epoch=grant.epoch,
                number=grant.number,
            )
            for grant in document.grants
        ],
        genesis=ring_pb2.Genesis(seeds=document.genesis.seeds),
        epoch=document.epoch,
        granted=document.granted,
        received=[
            ring_pb2.Received(donor=each.donor, epoch=each.epoch, number=each.number)
            for each in document.received
        ],
        ended=[_ended_to(each) for each in document.ended],
        stamp=document.stamp,
    )
    if document.widened_from is not None:
        message.widened_from.CopyFrom(prefix_to_proto(document.widened_from))
    if document.claim is not None:
        message.claim.number = document.claim.number
        message.claim.prefixes.extend(prefixes_to_proto(document.claim.prefixes))
    return message.SerializeToString(deterministic=True)


def decode_ring(payload: bytes) -> RingDocument:
    """Decodes a ring document. Raises ValueError."""
    message = ring_pb2.RingDocument()
    parse(message, payload)
    return RingDocument(
        universe=prefix_from_proto(message.universe),
        genesis=genesis_from_proto(message.genesis),
        blocks=tuple(
            Block(prefix_from_proto(block.prefix), block.generation) for block in message.blocks
        ),
        grants=tuple(
            Grant(
                prefix_from_proto(grant.prefix),
                grant.generation,
                PeerName(grant.to),
                read_epoch(grant.epoch),
                grant.number,
            )
            for grant in message.grants
        ),
        epoch=read_epoch(message.epoch),
        granted=message.granted,
        received=tuple(
            Received(PeerName(each.donor), read_epoch(each.epoch), each.number)
            for each in message.received
        ),
        claim=_claim_from(message.claim) if message.HasField("claim") else None,
        ended=tuple(map(_ended_from, message.ended)),
        widened_from=(
            prefix_from_proto(message.widened_from) if message.HasField("widened_from") else None
        ),
        stamp=message.stamp,
    )


def encode_acceptor(state: AcceptorState) -> bytes:
    """Encodes a vote, the payload of the topic `ipam-paxos`. Equal votes give equal bytes."""
    message = ring_pb2.PaxosState()
    if state.promised:
        message.promised.CopyFrom(_ballot_to(state.promised))
    if state.accepted and state.accepted_value:
        message.accepted.CopyFrom(_ballot_to(state.accepted))
        message.accepted_value.seeds.extend(state.accepted_value.seeds)
    if state.universe:
        message.universe.CopyFrom(prefix_to_proto(state.universe))
    return message.SerializeToString(deterministic=True)


def decode_acceptor(payload: bytes) -> AcceptorState:
    """Decodes a vote. Raises ValueError."""
    message = ring_pb2.PaxosState()
    parse(message, payload)
    if message.HasField("accepted") != message.HasField("accepted_value"):
        raise ValueError("an accepted ballot and its value come together or not at all")
    return AcceptorState(
        promised=_ballot_from(message.promised) if message.HasField("promised") else None,
        accepted=_ballot_from(message.accepted) if message.HasField("accepted") else None,
        accepted_value=(
            genesis_from_proto(message.accepted_value)
            if message.HasField("accepted_value")
            else None
        ),
        universe=prefix_from_proto(message.universe) if message.HasField("universe") else None,
    )


def _claim_from(message: ring_pb2.Claim) -> Claim:
    return Claim(message.number, tuple(map(prefix_from_proto, message.prefixes)))


def _ended_to(ended: Ended) -> ring_pb2.EndedLives:
    return ring_pb2.EndedLives(peer=ended.peer, epoch=ended.epoch)


def _ended_from(message: ring_pb2.EndedLives) -> Ended:
    return Ended(PeerName(message.peer), read_epoch(message.epoch))


def _ballot_to(ballot: Ballot) -> ring_pb2.Ballot:
    return ring_pb2.Ballot(round=ballot.round, proposer=ballot.proposer)


def _ballot_from(message: ring_pb2.Ballot) -> Ballot:
    return Ballot(message.round, PeerName(message.proposer))
