"""Documents and messages survive encoding, and bytes without meaning do no harm."""

import contextlib
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from services.ipam.tests import strategies as own
from weave.ipam.v1 import ring_pb2
from weave_ipam.codec.coordination import (
    decode_genesis,
    decode_returns,
    encode_genesis,
    encode_returns,
)
from weave_ipam.codec.documents import (
    decode_acceptor,
    decode_document,
    encode_acceptor,
    encode_document,
)
from weave_ipam.codec.messages import MAX_REASON, decode_message, encode_message
from weave_ipam.codec.values import prefix_to_proto
from weave_ipam.core.pool.advice import MAX_ADVICE
from weave_ipam.core.values.documents import (
    TOPIC_PAXOS,
    TOPIC_RING,
    TOPIC_SPACE,
    AcceptorState,
    Ballot,
    Message,
    Registration,
    SpaceAdvice,
    SpaceDenied,
    Unreadable,
)
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import Genesis, RingDocument

TOPICS = st.sampled_from([TOPIC_RING, TOPIC_PAXOS, TOPIC_SPACE, "other"])


@pytest.mark.slow
@given(own.ring_documents)
def test_ring_document_survives_encoding(document: RingDocument) -> None:
    assert decode_document(TOPIC_RING, encode_document(document)) == document


@given(own.acceptor_states)
def test_acceptor_survives_encoding(state: AcceptorState) -> None:
    assert decode_document(TOPIC_PAXOS, encode_document(state)) == state


@given(own.messages)
def test_message_survives_encoding(message: Message) -> None:
    assert decode_message(encode_message(message)) == message


@given(own.registrations)
def test_returns_survive_encoding(lives: tuple[Registration, ...]) -> None:
    assert decode_returns(encode_returns(lives)) == lives


@given(own.geneses)
def test_genesis_survives_encoding(genesis: Genesis) -> None:
    assert decode_genesis(encode_genesis(genesis)) == genesis


def test_advice_is_limited_to_the_range_of_its_field() -> None:
    payload = encode_document(SpaceAdvice(1 << 120))

    assert decode_document(TOPIC_SPACE, payload) == SpaceAdvice(MAX_ADVICE)


@given(TOPICS, st.binary(max_size=200))
def test_random_bytes_raise_no_error(topic: str, payload: bytes) -> None:
    decode_document(topic, payload)


@given(st.binary(max_size=200))
def test_messages_raise_only_value_errors(payload: bytes) -> None:
    with contextlib.suppress(ValueError):
        decode_message(payload)


@pytest.mark.parametrize(
    "document",
    [
        ring_pb2.RingDocument(),
        ring_pb2.RingDocument(
            universe=prefix_to_proto(Prefix.parse("10.0.0.0/8")),
            genesis=ring_pb2.Genesis(seeds=[b"\x02" * 6, b"\x01" * 6]),
        ),
        ring_pb2.RingDocument(
            universe=prefix_to_proto(Prefix.parse("10.0.0.0/8")),
            genesis=ring_pb2.Genesis(seeds=[b"short"]),
        ),
        ring_pb2.RingDocument(
            universe=prefix_to_proto(Prefix.parse("10.0.0.0/8")),
            genesis=ring_pb2.Genesis(seeds=[b"\x02" * 6]),
            ended=[ring_pb2.EndedLives(peer=b"\x02" * 6, epoch=(1 << 64) - 1)],
        ),
    ],
)
def test_document_with_impossible_values_is_unreadable(document: ring_pb2.RingDocument) -> None:
    value = decode_document(TOPIC_RING, document.SerializeToString())

    assert isinstance(value, Unreadable)
    assert value.reason


def test_ballot_without_a_value_is_unreadable() -> None:
    ballot = ring_pb2.Ballot(round=1, proposer=b"\x01" * 6)
    payload = ring_pb2.PaxosState(accepted=ballot).SerializeToString()

    assert isinstance(decode_document(TOPIC_PAXOS, payload), Unreadable)


def test_a_promise_alone_is_readable() -> None:
    ballot = Ballot(1, PeerName(b"\x01" * 6))

    assert decode_acceptor(encode_acceptor(AcceptorState(ballot))).promised == ballot


def test_message_of_an_unknown_kind_is_ignored() -> None:
    assert decode_message(b"") is None


def test_long_reason_is_shortened() -> None:
    message = SpaceDenied(Prefix.parse("10.0.0.0/8"), "x" * 10_000)

    decoded = decode_message(encode_message(message))

    assert isinstance(decoded, SpaceDenied)
    assert len(decoded.reason) == MAX_REASON


def test_vote_names_its_range() -> None:
    """The range is not part of the vote, so votes are equal without it. Older voters do not send
    it.
    """
    state = AcceptorState(Ballot(1, PeerName(b"\x02" * 6)))
    universe = Prefix.parse("fd00::/64")

    said = decode_acceptor(encode_acceptor(replace(state, universe=universe)))

    assert said.universe == universe
    assert decode_acceptor(encode_acceptor(state)).universe is None
