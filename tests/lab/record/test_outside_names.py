"""The record and `weave flows` name outside servers, without a policy that has domain names."""

import contextlib
import json
import socket
import time
from collections import Counter
from itertools import count, pairwise

import pytest

from tests.lab import chart_values
from tests.lab.domain_names.domains import (
    CACHE,
    PORT,
    SERVICE,
    SERVICE6,
    UNLISTED,
    asking,
    connects,
    is_closed,
    look_up,
    open_socket,
    opens,
    query,
    response,
    site_with_resolvers,
)
from tests.lab.record.test_record import has_table, known_everywhere, records, turn
from tests.lab.spaces import host
from tests.waiting import wait_until
from weave_client import Node

pytestmark = [pytest.mark.lab, pytest.mark.long]

_NUMBERS = count()


@pytest.fixture(scope="module")
def lab_site():
    with site_with_resolvers("t-rec-names", chart_values.put, **chart_values.VARIABLES) as made:
        yield made


@pytest.fixture
def site(lab_site):
    turn(lab_site.cluster, "default")
    return lab_site


def add_pod(site, app):
    """Each is a workload of its own."""
    return site.cluster.add_pod("n1", f"{app}{next(_NUMBERS)}a", app)


def name_in(asked):
    labels, rest = [], asked[12:]
    while rest[0]:
        labels.append(rest[1 : 1 + rest[0]].decode())
        rest = rest[1 + rest[0] :]
    return ".".join(labels)


def published(site, name, address, *aliases):
    chain = (name, *aliases)
    links = (f"{a}. 0 IN CNAME {b}." for a, b in pairwise(chain))
    return site.publish(name, response(name, *links, f"{chain[-1]}. 0 IN A {address}")), [address]


def edges(site, node=0):
    """After a reading that has begun after this call."""
    for _ in range(2):
        now_s = time.time()
        wait_until(lambda now_s=now_s: records(site.cluster)[node].until.timestamp() > now_s)
    return records(site.cluster)[node].edges


def recorded(site, pod):
    """Answered and blocked connections by name and address."""
    found = Counter()
    for each in edges(site):
        if each.source.name == pod.name and each.port == PORT:
            found[each.destination.domain, each.destination.address] += each.answered + each.blocked
    return dict(found)


def test_answers_of_trusted_resolvers_give_names(site):
    pod, wanted = add_pod(site, "caller"), {}
    for resolver in (SERVICE, SERVICE6, CACHE, UNLISTED):
        for tcp in (False, True):
            for version in (4, 6):
                asked, [address] = named = site.name(version=version)
                assert opens(pod, named, resolver, tcp=tcp)
                wanted["" if resolver == UNLISTED else name_in(asked), address] = 1

    assert recorded(site, pod) == wanted


def test_datagram_that_is_no_reply_gives_no_name(site):
    pod, other = add_pod(site, "caller"), add_pod(site, "stranger")
    address = site.address()
    chart_values.put(site.cluster.lab, record="default", nameServers=f"{CACHE},{other.address}")
    wait_until(lambda: learns(site, SERVICE) is False)
    with (
        open_socket(pod, pod.address, socket.SOCK_DGRAM) as near,
        open_socket(other, other.address, socket.SOCK_DGRAM) as far,
    ):
        near.bind(("", 4000))
        far.bind(("", 53))
        far.sendto(response("a.test", f"a.test. 9 IN A {address}"), (pod.address, 4000))
        near.recv(512)
        with open_socket(pod, address, socket.SOCK_DGRAM) as new:
            new.sendto(query("b.test"), (other.address, 53))
            far.sendto(response("b.test", f"b.test. 9 IN A {address}"), far.recvfrom(512)[1])
            new.recv(512)
    assert connects(pod, address)

    assert recorded(site, pod) == {("b.test", address): 1}
    chart_values.put(site.cluster.lab, record="default")
    wait_until(lambda: learns(site, SERVICE))


def learns(site, resolver):
    pod, named = add_pod(site, "probe"), site.name()
    assert opens(pod, named, resolver)
    [(name, _)] = recorded(site, pod)
    return bool(name)


def test_first_lookup_of_a_pod_that_ends_at_once_has_the_name_for_a_rule(site):
    first, second, shared = site.address(), site.address(), site.address()
    lookups = [
        published(site, "git.example.default.svc.cluster.local", first, "git.example", "cdn.test"),
        published(site, "db.default.svc.cluster.local", second, "db.example"),
        published(site, "a.example", shared, "cdn.test"),
        published(site, "b.example", shared, "cdn.test"),
    ]
    job = add_pod(site, "job")
    assert all(opens(job, each) for each in lookups)
    site.delete_pod(job)

    assert recorded(site, job) == {
        ("git.example", first): 1,
        ("db.example", second): 1,
        ("a.example", shared): 1,
        ("b.example", shared): 1,
    }


def test_blocked_connection_has_its_name_and_the_name_opens_nothing(site):
    pod, (asked, [address]) = add_pod(site, "closed"), site.name()
    only_dns = [{"ports": [{"protocol": "UDP", "port": 53}]}]
    selector = {"matchLabels": {"app": "closed"}}
    site.cluster.put_policy("closed", {"podSelector": selector, "egress": only_dns})
    wait_until(lambda: is_closed(pod, site.address()))

    assert not connects(pod, address, within_s=0.15, after=lambda: look_up(pod, asked))

    shown = f"{name_in(asked)} ({address})"
    wait_until(lambda: address in site.weave("flows", "--dropped"))
    assert shown in site.weave("flows", "--dropped")
    assert recorded(site, pod)[name_in(asked), address] == 1
    assert is_closed(pod, address)


def test_dry_run_judges_recorded_connections_by_their_names(site):
    pod, kept, lost = add_pod(site, "tried"), site.name(), site.name()
    assert opens(pod, kept)
    assert opens(pod, lost)
    site.delete_pod(pod)
    edges(site)
    subject = {"namespaceSelector": {}, "podSelector": {"matchLabels": {"app": "tried"}}}
    rules = [
        {"action": "Accept", "to": [{"domainNames": [name_in(kept[0])]}]},
        {"action": "Deny", "to": [{"networks": ["198.18.0.0/15"]}]},
    ]
    policy = {
        "apiVersion": "policy.networking.k8s.io/v1alpha2",
        "kind": "ClusterNetworkPolicy",
        "metadata": {"name": "tried"},
        "spec": {"tier": "Admin", "priority": 1, "subject": {"pods": subject}, "egress": rules},
    }

    said = site.node.exec(["weave", "policy", "dry-run", "-"], stdin=json.dumps(policy)).stdout

    [line] = (each for each in said.splitlines() if "have blocked" in each)
    assert f"default/{pod.name} to {name_in(lost[0])} ({lost[1][0]})" in line


def test_name_outlasts_its_ttl_a_kill_and_a_flush(site):
    pod, node = add_pod(site, "steady"), site.node
    asked, [address] = site.name(ttl_s=0)
    look_up(pod, asked)
    with open_socket(pod, address, socket.SOCK_STREAM) as held:
        held.connect((address, PORT))
        assert recorded(site, pod) == {(name_in(asked), address): 1}

        site.restart_npc()
        edges(site)

        assert f"{name_in(asked)} ({address})" in site.weave("flows")
        assert connects(pod, address)
        assert recorded(site, pod) == {(name_in(asked), address): 2}
    host(node).run("nft", "delete", "table", "inet", "weave-record")
    wait_until(lambda: has_table(node))
    assert learns(site, SERVICE)


def test_lookups_work_while_npc_is_down_and_names_end_with_the_recording(site):
    pod, (asked, [address]) = add_pod(site, "private"), site.name()
    look_up(pod, asked)
    site.node.kill("npc")
    assert opens(pod, site.name())
    site.start_npc()
    edges(site)

    turn(site.cluster, "")

    assert not list(site.node.layout.run_dir.glob("npc/record-names-*"))
    turn(site.cluster, "default")
    assert connects(pod, address)
    assert recorded(site, pod)["", address] == 1
    assert learns(site, SERVICE)


def test_flood_of_one_pod_costs_another_no_name(site):
    flooder, pod, wanted = add_pod(site, "flooder"), add_pod(site, "quiet"), {}
    large = [site.name(addresses=80)[0] for _ in range(100)]
    # A smaller answer would fit in what the flood leaves of the node's limit.
    larger = [site.name(addresses=200) for _ in range(10)]
    with asking(flooder, CACHE) as ask:
        for named in larger:
            assert all(len(ask(each)) > 1280 for each in large * 5)
            assert opens(pod, named, CACHE)
            wanted[name_in(named[0]), named[1][-1]] = 1

    assert recorded(site, pod) == wanted


def test_entry_of_conntrack_that_outlives_its_pod_is_no_open_connection(site):
    gone, living = add_pod(site, "gone"), add_pod(site, "living")
    server = site.resolver.address
    known_everywhere(site.cluster, gone, living)
    with contextlib.ExitStack() as stack:
        for pod in (gone, living):
            stack.enter_context(open_socket(pod, server, socket.SOCK_STREAM)).connect((server, 53))
        site.delete_pod(gone)
        # The next process knows nothing of the pod, and looks for open connections at once.
        far = site.resolver.node
        asked = ["weave", "policy", "explain", f"default/{gone.name}", "outside"]
        wait_until(lambda: "there is no running pod" in far.exec(asked).stderr)
        far.stop("npc")
        far.start("npc")
        wait_until(lambda: "has all policy rules" in far.exec(["weave", "policy", "verify"]).stdout)

        wait_until(lambda: any(e.open and e.source.name == living.name for e in edges(site, 1)))

    with Node(far.layout.run_dir) as node:
        assert [e for e in node.record().edges if e.open and e.source.kind == "unknown"] == []
