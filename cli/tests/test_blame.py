"""A blocked connection is blamed on a policy only if a rule would have helped."""

import datetime as dt
from dataclasses import replace

from weave_cli.record import blame
from weave_cli.record.facts import Facts
from weave_cli.record.joining import join
from weave_client import Edge, Party, Record

NOW = dt.datetime(2027, 1, 5, 12, tzinfo=dt.UTC)
HOUR = dt.timedelta(hours=1)
WEB, DB = (Party("pod", "shop", name, "Deployment", {"app": name}) for name in ("web", "db"))
CLUSTER_IP = Party("outside", address="10.96.0.7")
DENIED = "egress denied: NetworkPolicy shop/web selects the source, and no rule allows it"
SERVICE = {
    "metadata": {"namespace": "shop", "name": "db"},
    "spec": {"clusterIPs": ["10.96.0.7"], "ports": [{"port": 80}]},
}


def blocked(source, destination, port=80, protocol="TCP", **fields):
    fields = {"blocked": 1, "is_allowed": False, "reasons": (DENIED,)} | fields
    return Edge(source, destination, "local", protocol, port, NOW, **fields)


def passed(source, destination, port=80, **fields):
    fields = {"blocked": 0, "answered": 1, "is_allowed": True, "reasons": ()} | fields
    return blocked(source, destination, port, **fields)


def record(*edges, node="n1", **fields):
    return replace(Record(node, NOW - HOUR, NOW, ("*",), edges), **fields)


def excuses(*edges, services=()):
    facts = Facts()
    for each in services:
        facts.add_service(each)
    return [link.excuse for link in blame.excused(join([record(*edges)]), facts).links]


def test_call_that_still_has_a_cluster_ip_names_the_service():
    found = excuses(blocked(WEB, CLUSTER_IP, 0, ""), blocked(WEB, CLUSTER_IP), services=[SERVICE])

    assert found == [
        "Service shop/db answers only on its ports",
        "Service shop/db had no ready pod, or no port 80",
    ]


def test_without_facts_an_address_that_has_led_to_a_pod_is_a_service():
    found = excuses(passed(WEB, DB, via="10.96.0.7"), blocked(WEB, CLUSTER_IP))

    assert found == ["", "Service 10.96.0.7 had no ready pod, or no port 80"]


def test_call_that_policies_deny_has_no_excuse():
    ends = DB, Party("outside", address="192.0.2.7"), Party("other")

    assert excuses(*(blocked(WEB, end) for end in ends), services=[SERVICE]) == ["", "", ""]


def test_call_that_policies_allow_now_is_excused():
    assert excuses(passed(WEB, DB, blocked=2)) == [blame.ALLOWED_NOW]


def test_canary_that_is_still_denied_is_not_excused_by_the_other_pods():
    canary = replace(WEB, labels={"app": "canary"})

    assert excuses(replace(blocked(canary, DB), last=NOW - HOUR), passed(WEB, DB)) == [""]


def test_unknown_pod_is_excused_but_not_the_sum_of_a_full_record():
    unknown = Party("unknown")
    edges = blocked(WEB, unknown), blocked(unknown, DB), blocked(unknown, Party("other"))

    assert excuses(*edges) == [blame.NO_POD, blame.NO_POD, ""]
