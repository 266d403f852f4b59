"""Addresses that clients keep, times over a restart, and the questions of unread answers."""

import dns.name
import pytest

from services.npc.tests.core.test_answers import (
    NAMES,
    NEIGHBOUR,
    POD,
    SERVER,
    datagram,
    reading,
    response,
)
from weave_model.prefix import Prefix
from weave_npc.core.names.in_use import PATIENCE_S, InUse, Use
from weave_npc.core.names.lookups import Allowed, Asker, Lookup, Lookups, shortened
from weave_npc.core.names.messages import read_answer
from weave_policy.policy import Names

LOOKUP = Lookup(POD, "example.org", SERVER)
STRANGER = Prefix.parse("10.32.0.9")
EXTERNAL = "ext.shop.svc.cluster.local"
ONLY_ORG = Names.of(["*.example.org"])


@pytest.fixture
def lookups():
    """The TTL of its lookup ends at 30, and the lookup expires at 90."""
    _, made = reading()
    made.learn(POD, LOOKUP.name, {SERVER: 90})
    return made


@pytest.fixture
def in_use(lookups):
    return InUse(lookups, 60)


def look(in_use, now_s, *handles, pod=POD, is_open=False):
    stale = in_use.stale(now_s)
    return in_use.wanted(stale, [Use(pod, each, is_open, handles) for each in stale], now_s)


def test_only_a_connection_after_the_ttl_is_a_use(in_use):
    assert look(in_use, 20, b"1", is_open=True) == []
    assert look(in_use, 40, b"1") == []
    assert look(in_use, 50, b"1") == []
    assert look(in_use, 60, b"1", b"2") == [LOOKUP]


def test_open_connection_is_a_use(in_use):
    assert look(in_use, 40, b"1", is_open=True) == [LOOKUP]


def test_each_connection_counts_after_a_restart(in_use):
    in_use.resume(95)

    assert look(in_use, 95, b"1") == [LOOKUP]


@pytest.mark.parametrize(("pod", "wanted"), [(NEIGHBOUR, 1), (STRANGER, 0)])
def test_only_pods_that_may_reach_the_name_keep_it(lookups, in_use, pod, wanted):
    lookups.put_asker(Asker((STRANGER,), frozenset({ONLY_ORG})))

    assert look(in_use, 40, pod=pod, is_open=True) == [LOOKUP._replace(pod=pod)] * wanted


def test_fresh_answer_of_a_neighbour_saves_the_question(lookups, in_use):
    lookups.learn(NEIGHBOUR, "www.example.org", {SERVER: 200})

    assert look(in_use, 40, is_open=True) == []


def test_shared_server_does_not_keep_all_its_names(lookups, in_use):
    for number in range(100):
        lookups.learn(POD, f"n{number}.example.org", {SERVER: 90})

    assert [each.name[:3] for each in look(in_use, 40, is_open=True)] == ["n99", "n98", "n97"]


@pytest.mark.parametrize(("until_s", "open_now"), [(150, {SERVER}), (None, set())])
def test_address_stays_open_only_if_the_name_still_has_it(lookups, in_use, until_s, open_now):
    in_use.settle(LOOKUP, until_s)
    lookups.expire(100)

    assert lookups.addresses_of(NAMES) == open_now
    assert lookups.closed == ({} if open_now else {LOOKUP: 90})
    assert look(in_use, 89, is_open=True) == []


def test_question_without_an_answer_is_repeated_after_the_address_has_closed(lookups, in_use):
    in_use.miss(LOOKUP, 80)
    lookups.expire(100)

    assert look(in_use, 100) == [LOOKUP]
    assert look(in_use, 80 + PATIENCE_S) == []


@pytest.mark.parametrize("name", ["example.org", f"{'a' * 60}.{'b' * 60}.example.org"])
@pytest.mark.parametrize("is_in_kernel", [True, False])
@pytest.mark.parametrize("until_s", [110, 4000])
def test_restart_keeps_the_time(name, is_in_kernel, until_s):
    lookup, lookups = LOOKUP._replace(name=name), Lookups()

    found = [Allowed(shortened(lookup), True)] * is_in_kernel
    lookups.resume(found, {lookup: until_s}, 100, 300)

    assert dict(lookups.times()) == {lookup: until_s}


def test_restart_opens_no_closed_address_and_gives_an_unknown_one_a_time():
    lookups, other = Lookups(), LOOKUP._replace(pod=NEIGHBOUR)

    lookups.resume([Allowed(LOOKUP, False), Allowed(other, True)], {LOOKUP: 90}, 100, 300)

    assert (dict(lookups.times()), lookups.closed) == ({other: 400}, {LOOKUP: 90})


def test_restart_does_not_open_what_a_limit_has_closed():
    lookups, evicted = Lookups(), LOOKUP._replace(name="a.example.org")

    lookups.resume([Allowed(LOOKUP, True)], {evicted: 200, LOOKUP: 200}, 100, 300)

    assert dict(lookups.times()) == {LOOKUP: 200}


def test_shorter_times_reach_the_next_process(lookups):
    lookups.take_times()

    lookups.shorten(70)

    assert lookups.take_times() == dict(lookups.times()) == {LOOKUP: 70}


def test_each_name_of_a_chain_counts_against_the_budget():
    reader, lookups = reading(answers_per_s=3)
    lookups.put_asker(Asker((POD,)))

    for _ in range(3):
        reader.read(datagram(chain(EXTERNAL)), 0)

    assert (reader.answers, reader.unread) == (2, 1)


def chain(question, address="192.0.2.1"):
    return response(
        question,
        f"{question}. 30 IN CNAME h.example.org.",
        "h.example.org. 30 IN CNAME edge.cdn.test.",
        f"edge.cdn.test. 30 IN A {address}",
    )


@pytest.mark.parametrize(
    ("question", "address", "opened"),
    [
        (EXTERNAL, "192.0.2.1", {SERVER}),
        ("evil.test", "192.0.2.1", set()),
        ("cluster.local.evil.test", "192.0.2.1", set()),
        (EXTERNAL, "10.32.0.7", set()),
    ],
)
def test_listed_name_in_a_chain_counts_for_a_question_of_the_cluster(question, address, opened):
    reader, lookups = reading()
    lookups.put_asker(Asker((POD,), frozenset({ONLY_ORG})))

    taught = reader.read(datagram(chain(question, address)), 0)

    assert taught.opened == lookups.addresses_of(ONLY_ORG) == opened


def start_of(name):
    return (dns.name.from_text(name).to_wire() + bytes(range(1, 64)))[:64]


LONG = f"{'a' * 30}.{'b' * 30}.example.org"


@pytest.mark.parametrize(
    ("name", "asked"),
    [
        ("WWW.example.org", ["www.example.org"]),
        ("example.com", []),
        ("a\\.example.org", []),
        ("example.org.ci.svc.cluster.local", ["example.org.ci.svc.cluster.local", "example.org"]),
        (LONG, [LONG]),
        (f"c{LONG}", []),
    ],
)
def test_unread_answer_leads_to_questions_for_allowed_names(name, asked):
    reader, lookups = reading()
    lookups.learn(POD, LONG, {SERVER: 90})

    assert reader.questions([start_of(name)]).get(start_of(name), []) == asked


def test_own_answer_opens_only_allowed_names_and_addresses():
    reader, lookups = reading()

    for message in (chain("evil.test", "192.0.2.9"), chain("a.example.org", "169.254.169.254")):
        reader.learn_for_all(read_answer(message), 0)
    reader.learn_for_all(read_answer(chain("a.example.org")), 0)

    assert [(each.address, until_s) for each, until_s in lookups.times()] == [(SERVER, 90)]
