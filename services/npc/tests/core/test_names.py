"""Domain names in policies, and the lookups of pods."""

import pytest

from weave_model.prefix import Prefix
from weave_npc.core.names.lookups import Allowed, Asker, Limit, Limits, Lookup, Lookups
from weave_policy.cluster_policy import parse_cluster_policy
from weave_policy.policy import Action, Names, Rule

ORG = Names.of(["example.org", "*.example.org"])
POD, POD6, NEIGHBOUR = map(Prefix.parse, ("10.32.0.2/32", "fd00::2/128", "10.32.0.3/32"))
SERVER = Prefix.parse("192.0.2.1/32")


def server(number):
    return Prefix.parse(f"198.51.100.{number}/32")


def lookups_of(*askers, **limits):
    lookups = Lookups(Limits(**limits))
    for asker in askers or (Asker((POD, POD6), frozenset({ORG})),):
        lookups.put_asker(asker)
    return lookups


def parsed(rule, tier="Admin", direction="egress"):
    spec = {"tier": tier, "priority": 1, "subject": {"namespaces": {}}, direction: [rule]}
    return parse_cluster_policy({"metadata": {"name": "names"}, "spec": spec})


@pytest.mark.parametrize(
    ("pattern", "name", "matches"),
    [
        ("example.org", "example.org", True),
        ("Example.ORG.", "eXample.org", True),
        ("example.org", "EXAMPLE.org.", True),
        ("example.org", "www.example.org", False),
        ("example.org", "my-example.org", False),
        ("*.example.org", "www.example.org", True),
        ("*.example.org", "a.b.example.org", True),
        ("*.example.org", "example.org", False),
        ("*.example.org", ".example.org", False),
        ("*.example.org", "my-example.org", False),
        ("*.example.org", "www.example.org.test", False),
    ],
)
def test_names_match_whole_labels(pattern, name, matches):
    assert Names.of([pattern]).matches(name) is matches


def test_parse_reads_domain_names():
    to = [{"domainNames": ["*.Example.org.", "example.org"]}]

    policy, problems = parsed({"action": "Accept", "to": to})

    assert (policy.names, problems) == ({ORG}, ())


def test_parse_takes_names_in_the_baseline_tier():
    rule = {"action": "Accept", "to": [{"domainNames": ["a.org"]}, {"networks": ["10.0.0.0/8"]}]}

    policy, problems = parsed(rule, tier="Baseline")

    assert (policy.names, len(policy.egress[0].peers), problems) == ({Names.of(["a.org"])}, 2, ())


@pytest.mark.parametrize(
    ("rule", "where"),
    [
        ({"to": [{"domainNames": ["a.org"]}]}, {"tier": "Later"}),
        ({"from": [{"domainNames": ["a.org"]}]}, {"direction": "ingress"}),
        ({"to": [{"domainNames": ["a.org"]}], "protocols": [{"destinationNamedPort": "a"}]}, {}),
        *(
            ({"to": [{"domainNames": names}]}, {})
            for names in (["*"], ["*.org"], ["a*.b.org"], ["a.org\n"], [""], [1], "a.org", None)
        ),
    ],
)
def test_parse_accepts_nothing_where_the_api_has_no_domain_names(rule, where):
    policy, problems = parsed({"action": "Accept", **rule}, **where)

    assert (policy.egress or policy.ingress) == (Rule(Action.ACCEPT, peers=()),)
    assert "accepts nothing" in problems[0]


@pytest.mark.parametrize("action", ["Deny", "Pass"])
def test_parse_denies_everything_for_other_actions_with_domain_names(action):
    policy, problems = parsed({"action": action, "to": [{"domainNames": ["a.org"]}]})

    assert policy.egress == (Rule(Action.DENY),)
    assert "denies everything" in problems[0]


def test_lookup_names_an_address_for_both_addresses_of_its_pod_only():
    lookups = lookups_of(Asker((POD, POD6)), Asker((NEIGHBOUR,)))

    lookups.learn(POD, "a.test", {SERVER: 10})
    lookups.learn(POD6, "b.test", {SERVER: 10})

    assert lookups.names_of(POD6, SERVER) == ["b.test", "a.test"]
    assert lookups.names_of(NEIGHBOUR, SERVER) == []


def test_lookup_opens_nothing_until_a_policy_of_its_pod_is_enforced():
    lookups = lookups_of(Asker((POD,)), Asker((NEIGHBOUR,), frozenset({ORG})))
    lookups.learn(POD, "example.org", {SERVER: 10})
    assert lookups.allows(ORG, POD, SERVER)
    assert not lookups.allows(ORG, NEIGHBOUR, SERVER)
    assert not lookups.has_changes

    lookups.put_asker(Asker((POD,), frozenset({ORG})))

    assert lookups.take_changes() == [(None, Allowed(Lookup(POD, "example.org", SERVER), True))]
    assert lookups.addresses_of(ORG) == {SERVER}


def test_expired_lookup_counts_for_running_connections_until_none_is_left():
    lookups = lookups_of()
    lookups.learn(POD, "example.org", {SERVER: 10, server(1): 20})
    lookups.learn(POD, "example.org", {server(1): 5})

    lookups.expire(10)
    lookups.sweep(lookups.expired(), {SERVER})

    assert lookups.addresses_of(ORG) == {server(1)}
    assert not lookups.allows(ORG, POD, SERVER)
    assert lookups.allows(ORG, POD, SERVER, is_running=True)
    lookups.sweep(lookups.expired(), ())
    assert not lookups.allows(ORG, POD, SERVER, is_running=True)


def test_next_pod_at_an_address_inherits_no_names():
    lookups = lookups_of()
    lookups.learn(POD, "example.org", {SERVER: 10})

    lookups.remove_asker(lookups.asker(POD))
    lookups.put_asker(Asker((POD,)))

    assert lookups.names_of(POD, SERVER) == []
    assert lookups.addresses_of(ORG) == {SERVER}


@pytest.mark.parametrize(
    ("limits", "limit"),
    [
        ({"names": 3}, Limit.NAMES),
        ({"addresses": 3}, Limit.ADDRESSES),
        ({"node_addresses": 4}, Limit.NODE_ADDRESSES),
    ],
)
def test_pod_at_a_limit_loses_only_its_own_oldest_addresses(limits, limit):
    lookups = lookups_of(*(Asker((each,), frozenset({ORG})) for each in (POD, NEIGHBOUR)), **limits)
    lookups.learn(NEIGHBOUR, "example.org", {SERVER: 10})

    for number in range(10):
        lookups.learn(POD, f"n{number}.example.org", {server(number): 10})

    assert lookups.addresses_of(ORG) == {SERVER, *map(server, (7, 8, 9))}
    assert lookups.evicted == {limit: 7}


@pytest.mark.parametrize("limits", [{"names": 3}, {"addresses": 3}, {"node_addresses": 3}])
def test_limit_spares_the_name_of_a_running_download(limits):
    lookups = lookups_of(**limits)
    lookups.learn(POD, "example.org", {SERVER: 10})
    lookups.expire(10)
    lookups.sweep(lookups.expired(), {SERVER})

    for number in range(10):
        lookups.learn(POD, f"n{number}.example.org", {server(number): 20})

    assert lookups.allows(ORG, POD, SERVER, is_running=True)
    assert server(9) in lookups.addresses_of(ORG)


def test_limit_counts_a_download_that_it_cannot_spare():
    lookups = lookups_of(addresses=3)
    running = set(map(server, range(3)))
    lookups.learn(POD, "example.org", dict.fromkeys(running, 10))
    lookups.expire(10)
    lookups.sweep(lookups.expired(), running)

    lookups.learn(POD, "example.org", {SERVER: 20})

    assert (lookups.addresses_of(ORG), lookups.evicted) == ({SERVER}, {Limit.ADDRESSES: 1})


def test_other_names_do_not_displace_allowed_ones():
    lookups = lookups_of(names=3)
    lookups.learn(POD, "example.org", {SERVER: 10})

    for number in range(10):
        lookups.learn(POD, f"n{number}.test", {server(number): 10})

    assert (lookups.addresses_of(ORG), len(lookups)) == ({SERVER}, 4)
