"""The rule that compares two greetings."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from weave_gossip.codec.greeting import Agreement, Greeting, greeting_digest, judge
from weave_gossip.codec.handshake import decode_greeting, encode_greeting
from weave_gossip.core.messages import Refusal, RefusalCode

PLAIN = Greeting()
OLD, NEW = b"old key!", b"new key!"

greetings = st.builds(
    Greeting,
    magic=st.sampled_from([PLAIN.magic, 7]),
    min_protocol=st.integers(0, 3),
    max_protocol=st.integers(0, 3),
    cluster_id=st.sampled_from(["", "a"]),
    key_ids=st.lists(st.sampled_from([OLD, NEW, b"third"]), unique=True, max_size=3).map(tuple),
    nonce=st.binary(max_size=16),
    secret_optional=st.booleans(),
)


@given(greetings, greetings)
def test_judge_gives_both_sides_the_same_result(one: Greeting, other: Greeting) -> None:
    here, there = judge(one, other), judge(other, one)

    both_suit = one.magic == other.magic == PLAIN.magic
    if (
        both_suit
        and one.min_protocol <= one.max_protocol
        and other.min_protocol <= other.max_protocol
    ):
        assert isinstance(here, Agreement) == isinstance(there, Agreement)
    if isinstance(here, Agreement) and isinstance(there, Agreement):
        assert here == there


@given(greetings)
def test_greeting_is_the_same_after_encoding_and_decoding(greeting: Greeting) -> None:
    assert decode_greeting(encode_greeting(greeting)) == greeting


def test_judge_chooses_the_newest_common_protocol() -> None:
    mine = replace(PLAIN, min_protocol=1, max_protocol=3)
    theirs = replace(PLAIN, min_protocol=2, max_protocol=7)

    assert judge(mine, theirs) == Agreement(protocol=3, key_id=None)


@pytest.mark.parametrize(
    ("mine", "theirs", "code", "reason"),
    [
        (
            PLAIN,
            replace(PLAIN, magic=1),
            RefusalCode.NOT_WEAVE,
            "does not speak the weave protocol",
        ),
        (
            replace(PLAIN, min_protocol=2, max_protocol=3),
            PLAIN,
            RefusalCode.PROTOCOL,
            "no common protocol version: here 2..3, there 1..1; upgrade that peer",
        ),
        (
            replace(PLAIN, cluster_id="red"),
            replace(PLAIN, cluster_id="blue"),
            RefusalCode.CLUSTER,
            "another cluster: here 'red', there 'blue'",
        ),
        (
            replace(PLAIN, key_ids=(NEW,)),
            PLAIN,
            RefusalCode.SECRET_MISSING,
            "no secret there, but one is set here",
        ),
        (
            PLAIN,
            replace(PLAIN, key_ids=(NEW,)),
            RefusalCode.SECRET_UNWANTED,
            "no secret here, but one is set there",
        ),
        (
            replace(PLAIN, key_ids=(NEW,)),
            replace(PLAIN, key_ids=(OLD,)),
            RefusalCode.SECRET_WRONG,
            "wrong secret",
        ),
        (
            PLAIN,
            replace(PLAIN, min_protocol=4, max_protocol=3),
            RefusalCode.MALFORMED,
            "the greeting contradicts itself",
        ),
    ],
)
def test_judge_names_the_reason_of_a_refusal(
    mine: Greeting, theirs: Greeting, code: RefusalCode, reason: str
) -> None:
    refusal = judge(mine, theirs)

    assert isinstance(refusal, Refusal)
    assert refusal.code is code
    assert reason in refusal.reason


def test_judge_chooses_the_old_key_then_the_new_one_while_the_secret_changes() -> None:
    untouched = replace(PLAIN, key_ids=(OLD,))
    rotating = replace(PLAIN, key_ids=(NEW, OLD))
    finished = replace(PLAIN, key_ids=(NEW,))

    assert judge(rotating, untouched) == Agreement(1, OLD)
    assert judge(rotating, rotating) == Agreement(1, NEW)
    assert judge(rotating, finished) == Agreement(1, NEW)


def test_judge_accepts_no_secret_where_it_is_optional() -> None:
    introducing = replace(PLAIN, key_ids=(NEW,), secret_optional=True)

    assert judge(introducing, PLAIN) == judge(PLAIN, introducing) == Agreement(1, None)
    assert judge(introducing, replace(PLAIN, key_ids=(NEW,))) == Agreement(1, NEW)


def test_judge_chooses_one_key_when_the_sides_list_them_in_opposite_order() -> None:
    one = replace(PLAIN, key_ids=(NEW, OLD))
    other = replace(PLAIN, key_ids=(OLD, NEW))

    assert judge(one, other) == judge(other, one)


def test_greeting_digest_depends_on_the_direction() -> None:
    assert greeting_digest(b"a", b"b") != greeting_digest(b"b", b"a")
