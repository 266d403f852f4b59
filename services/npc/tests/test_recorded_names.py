"""The names that the record learns, and how connections are shared among them."""

from dataclasses import replace
from itertools import pairwise

import pytest

from services.npc.tests.core.test_answers import SYN, answer, datagram, framed, response, segment
from services.npc.tests.fake_connections import DB, OUTSIDE, WEB, enforcement
from weave_model.prefix import Prefix
from weave_npc.core.names.lookups import Asker
from weave_npc.core.record.names import LIMITS, RecordedNames
from weave_npc.core.record.parties import Ends, Parties
from weave_policy.facts import Protocol
from weave_policy.policy import Names

__all__ = ["enforcement"]

POD, NEIGHBOUR, SERVER = map(Prefix.parse, (WEB, DB, OUTSIDE))
SEARCHED = "db.other.shop.svc.cluster.local"


@pytest.fixture
def names(enforcement):
    made = RecordedNames(enforcement.world, "cluster.local")
    enforcement.world.recorded_names = made.used
    return made


@pytest.fixture
def tell(enforcement, names):
    seconds = iter(range(100_000))

    def tell(message, pod=POD):
        names.read(enforcement.local_pods()[pod], datagram(message, pod), next(seconds))

    return tell


def chained(*chain):
    links = (f"{a}. 30 IN CNAME {b}." for a, b in pairwise(chain))
    return response(chain[0], *links, f"{chain[-1]}. 30 IN A {OUTSIDE}")


@pytest.mark.parametrize(
    ("chain", "name"),
    [
        (["Git.Example", "cdn.test"], "git.example"),
        (["git.example.corp.test"], "git.example.corp.test"),
        ([SEARCHED, "db.other.svc.cluster.local", "db.example", "cdn.test"], "db.example"),
        (["headless.shop.svc.cluster.local"], "headless.shop.svc.cluster.local"),
    ],
)
def test_name_is_one_that_a_rule_can_list(enforcement, names, tell, chain, name):
    tell(chained(*chain))

    assert (names.used(POD, SERVER), names.used(NEIGHBOUR, SERVER)) == ([name], [])
    assert not enforcement.world.lookups


def test_name_that_a_policy_of_the_pod_lists_comes_first(enforcement, names, tell):
    enforcement.world.lookups.put_asker(Asker((POD,), frozenset({Names.of(["*.test"])})))

    tell(chained(SEARCHED, "db.example", "cdn.test"))

    assert names.used(POD, SERVER) == ["cdn.test"]


@pytest.mark.parametrize("address", [DB, "169.254.169.254"])
def test_address_that_no_name_opens_gets_none(names, tell, address):
    tell(answer("git.example", address))

    assert list(names) == []


def test_limit_takes_neither_a_used_name_nor_that_of_another_pod(names, tell):
    for pod in (POD, NEIGHBOUR):
        tell(answer("git.example", OUTSIDE), pod)

    for number in range(30):
        records = (f"cdn.test. 0 IN A 198.18.{number}.{each}" for each in range(100))
        tell(response("cdn.test", *records))
        assert names.used(POD, SERVER) == ["git.example"]

    assert names.used(NEIGHBOUR, SERVER) == ["git.example"]
    assert len(list(names)) == LIMITS.addresses + 1


def test_next_pod_at_an_address_inherits_no_name(enforcement, names, tell):
    tell(answer("git.example", OUTSIDE))
    following = replace(enforcement.local_pods()[POD], uid="next")

    names.read(following, datagram(answer("chat.example", OUTSIDE), POD), 9)

    assert names.used(POD, SERVER) == ["chat.example"]


def test_answer_over_tcp_gives_a_name_but_nothing_to_a_policy(enforcement, names, tell):
    pod, again = enforcement.local_pods()[POD], RecordedNames(enforcement.world, "cluster.local")
    for packet in (segment(0, flags=SYN), segment(1, framed(answer("tcp.example", OUTSIDE)))):
        names.read(pod, packet._replace(pod=POD), 0)
    tell(answer("udp.example", OUTSIDE))
    for _, name, address, is_sure in names:
        again.restore(pod, name, address, is_sure=is_sure)

    for each in (names, again):
        assert each.used(POD, SERVER) == ["udp.example", "tcp.example"]
        assert [found.lookup.name for found, _ in each.of_pod(pod, 1)] == ["udp.example"]


@pytest.mark.parametrize(("count", "shares"), [(1, [1, 0, 0]), (2, [1, 1, 0]), (9, [7, 1, 1])])
def test_each_name_of_an_address_has_an_edge_and_no_connection_counts_twice(
    enforcement, tell, count, shares
):
    for name in ("a.example", "b.example", "c.example"):
        tell(answer(name, OUTSIDE))
    parties = Parties(enforcement.world, "n1", enforcement.local_pods(), {})

    def shared(**options):
        found = parties.edges(Ends(POD, SERVER, Protocol.TCP, 443, None), count, **options)
        return [(edge.destination.domain[0], share) for edge, share in found]

    assert shared() == list(zip("cba", shares, strict=True))
    tell(answer("b.example", OUTSIDE))
    assert shared() == list(zip("cba", shares, strict=True))
    assert shared(is_open=True) == list(zip("abc", shares, strict=True))
