"""Policies hold while conntrack has forgotten connections, and while npc is away.

Each test has connections of both families. Clients run on n1, and servers on n2.
"""

from __future__ import annotations

import contextlib
import os
import re
import signal
import socket
import time
from itertools import count, product
from multiprocessing.connection import wait
from unittest import mock

import pytest

from tests.lab.faults.scene import lab_with_npc
from tests.lab.kubernetes import PODS, Cluster
from tests.lab.policies.test_deny_rules import CLUSTER_POLICIES, answers, pods_of, weave
from tests.lab.spaces import connected, datagrams, exchange, host, inside
from tests.tiers import all_at_night
from tests.waiting import wait_until
from weave_lab import LabSpec
from weave_lab.cni import CniError

pytestmark = pytest.mark.lab

FAMILIES = socket.AF_INET, socket.AF_INET6
SERVICES = "10.96.0.20", "fd96::20"
HIGH = 50051
NUMBERS = count(1)
# The labels of pods end with the kind of policy that selects them.
each_kind = pytest.mark.parametrize("kind", ["np", "cnp"])


def app(name):
    return {"podSelector": {"matchLabels": {"app": name}}}


def put_policies(site):
    """`web` may only reach `db`, and `db` only accepts `web`. `shut` accepts nothing, and `jail`
    reaches nothing."""
    both = {"policyTypes": ["Ingress", "Egress"]}
    for name, spec in {
        "web-np": both | {"egress": [{"to": [app("db-np")]}]},
        "db-np": both | {"ingress": [{"from": [app("web-np")]}]},
        "shut-np": {"policyTypes": ["Ingress"]},
        "jail-np": {"policyTypes": ["Egress"]},
    }.items():
        site.put_policy(name, app(name) | spec)
    no_ingress = {"action": "Deny", "from": [{"namespaces": {}}]}
    no_egress = {"action": "Deny", "to": [{"networks": ["0.0.0.0/0", "::/0"]}]}
    to_db = {"action": "Accept", "to": [pods_of("db-cnp")]}
    from_web = {"action": "Accept", "from": [pods_of("web-cnp")]}
    for name, rules in {
        "web-cnp": {"ingress": [no_ingress], "egress": [to_db, no_egress]},
        "db-cnp": {"ingress": [from_web, no_ingress], "egress": [no_egress]},
        "shut-cnp": {"ingress": [no_ingress]},
        "jail-cnp": {"egress": [no_egress]},
    }.items():
        spec = {"tier": "Admin", "priority": 1, "subject": pods_of(name)} | rules
        site.request("POST", CLUSTER_POLICIES, {"metadata": {"name": name}, "spec": spec})


@pytest.fixture(scope="module", params=all_at_night(["auto", "off"], each_push=["auto"]))
def site(request):
    environment = {
        "EXPECT_NPC": "true",
        "WEAVE_FAST_PATH": request.param,
        "WEAVE_QUARANTINE": "0s",
        "WEAVE_STRICT_NODE_EGRESS": "true",
    }
    spec = LabSpec("t-forgot", 2, "10.32.0.0/12,fd00:32::/64", environment, host="kubernetes")
    with lab_with_npc(spec) as lab:
        made = Cluster(lab)
        put_policies(made)
        yield made


@pytest.fixture
def stack():
    with contextlib.ExitStack() as made:
        yield made


def pair(site, client, server):
    ends = ("n1", client), ("n2", server)
    made = [site.add_pod(node, f"{name}-{next(NUMBERS)}", name) for node, name in ends]
    wait_until(lambda: all(answers(*made)))
    return made


def forget(*nodes):
    for node in nodes:
        host(node).run("conntrack", "-F")
    # The fast path keeps a connection for 100 ms.
    time.sleep(0.15)


def forbid(site, client, server, label):
    site.relabel(server if label.startswith("shut") else client, label)
    wait_until(lambda: not any(answers(client, server)))


def talk(connections, first):
    """`first`: 0 if the client sends first, 1 if the server does."""
    for ends in connections:
        ends[first].sendall(b"?")
    for ends in connections:
        assert ends[1 - first].recv(1) == b"?"
        exchange(*ends)


def assert_reset(connections, first):
    for ends in connections:
        ends[first].sendall(b"?")
    for ends in connections:
        ends[first].settimeout(40)
        assert wait(ends, 40) == [ends[first]]
        with pytest.raises(ConnectionResetError):
            ends[first].recv(1)


def resets(node):
    found = re.search(r"(\d+) resets?", weave(node, "policy", "drops"))
    return int(found[1]) if found else 0


def connections_to(stack, client, server, ports):
    return [
        stack.enter_context(connected(client, server, address, port, port))
        for address, port in product(server.addresses, ports)
    ]


@contextlib.contextmanager
def frozen(node):
    pid = node.service_process("npc").pid
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


@contextlib.contextmanager
def killed(node):
    node.kill("npc")
    try:
        yield
    finally:
        node.start("npc")
        node.wait_ready()
        wait_until(lambda: "has all policy rules" in weave(node, "policy", "verify"))
        wait_until(lambda: "npc" not in (node.not_ready_reason() or ""))


@each_kind
def test_allowed_connection_goes_on_when_conntrack_forgets_it(site, stack, kind):
    web, db = pair(site, f"web-{kind}", f"db-{kind}")
    connections = connections_to(stack, web, db, (80, HIGH))
    before = resets(web.node), resets(db.node)

    for nodes, first in product(([web.node], [db.node], [web.node, db.node]), (0, 1)):
        forget(*nodes)
        talk(connections, first)

    assert (resets(web.node), resets(db.node)) == before


@each_kind
def test_allowed_connection_through_a_service_goes_on(site, stack, kind):
    web, db = pair(site, f"web-{kind}", f"db-{kind}")
    host(web.node).run(
        "nft",
        f"table inet services {{ chain in {{ type nat hook prerouting priority dstnat; "
        f"ip daddr {SERVICES[0]} tcp dport 80 dnat ip to {db.addresses[0]}:{HIGH}; "
        f"ip6 daddr {SERVICES[1]} tcp dport 80 dnat ip6 to [{db.addresses[1]}]:{HIGH}; }}; }}",
    )
    stack.callback(host(web.node).run, "nft", "delete table inet services")
    connections = [stack.enter_context(connected(web, db, each, 80, HIGH)) for each in SERVICES]

    # Only a segment of the client can tell its node about the Service again.
    for nodes, first in (([web.node, db.node], 0), ([db.node], 1), ([web.node], 0)):
        forget(*nodes)
        talk(connections, first)


@each_kind
def test_client_learns_that_the_server_has_closed_a_forgotten_connection(site, stack, kind):
    web, db = pair(site, f"web-{kind}", f"db-{kind}")
    connections = connections_to(stack, web, db, [HIGH])
    forget(web.node, db.node)

    for _, far in connections:
        far.close()

    assert [near.recv(1) for near, _ in connections] == [b"", b""]


@each_kind
@pytest.mark.parametrize("role", ["shut", "jail"])
def test_forbidden_connection_is_reset_although_the_other_direction_is_open(
    site, stack, role, kind
):
    client, server = pair(site, "free", "free")
    groups = [connections_to(stack, client, server, (80 + n, HIGH + n)) for n in (0, 1)]
    node = server.node if role == "shut" else client.node
    before = resets(node)
    forget(client.node, server.node)
    forbid(site, client, server, f"{role}-{kind}")

    for first, connections in enumerate(groups):
        assert_reset(connections, first)

    wait_until(lambda: resets(node) >= before + 8)
    wait_until(lambda: f"port {HIGH + 1}\n  reset: " in weave(node, "policy", "drops"))


@each_kind
def test_connections_with_the_own_node_follow_the_egress_policies(site, stack, kind):
    pod = site.add_pod("n1", f"own-{next(NUMBERS)}", "free")
    node, inward, outward = host(pod.node), [], ([], [])
    for family, address in zip(FAMILIES, pod.addresses, strict=True):

        def listen(family=family):
            return socket.create_server(("", HIGH), family=family)

        def connect(space, address, listener):
            near = space.call(lambda: socket.create_connection((address, HIGH), 5))
            far = stack.enter_context(listener.accept()[0])
            far.settimeout(5)
            return stack.enter_context(near), far

        of_pod, of_node = (stack.enter_context(each.call(listen)) for each in (inside(pod), node))
        inward.append(connect(node, address, of_pod))
        for group in outward:
            group.append(connect(inside(pod), inward[-1][0].getsockname()[0], of_node))
    forget(pod.node)
    site.relabel(pod, f"jail-{kind}")
    own = inward[0][0].getsockname()[0]
    wait_until(lambda: not inside(pod).ping(own, count=1))

    for first in (0, 1):
        forget(pod.node)
        talk(inward, first)
        assert_reset(outward[first], first)


def test_client_goes_on_while_npc_is_down(site, stack):
    web, db = pair(site, "web-np", "db-np")
    connections = connections_to(stack, web, db, [80])
    for _, far in connections:
        far.settimeout(10)

    with killed(db.node):
        forget(db.node)
        talk(connections, 0)


@pytest.mark.nightly
def test_connection_that_only_npc_can_judge_is_reset_while_npc_is_down(site, stack):
    web, db = pair(site, "web-np", "db-np")
    connections = connections_to(stack, web, db, [HIGH])
    before = resets(db.node)

    with killed(db.node):
        forget(db.node)
        assert_reset(connections, 1)

    wait_until(lambda: resets(db.node) >= before + 2)


def flows(stack, client, server, ports):
    """UDP flows that the client has opened, and the server has answered."""
    made = []
    for family, (near_port, far_port) in product(FAMILIES, ports):
        ends = (client, near_port), (server, far_port)
        near, far = (stack.enter_context(datagrams(pod, family, port)) for pod, port in ends)
        near.connect(far.getsockname())
        far.connect(near.getsockname())
        made.append((near, far))
    assert arriving(made, 0) == arriving(made, 1) == len(made)
    return made


def arriving(made, sender):
    """The number of flows in which one of a few datagrams of this end arrives."""
    arrived = set()
    for _ in range(8):
        for ends in made:
            ends[sender].send(b"?")
        time.sleep(0.1)
        while ready := wait([ends[1 - sender] for ends in made], 0):
            arrived.update(each for each in ready if each.recv(1))
        if len(arrived) == len(made):
            break
    return len(arrived)


# The ports of client and server. In the second pair, each looks like the other.
UDP_PORTS = (40000, 5002), (123, 40001), (7946, 7946)


@each_kind
@pytest.mark.parametrize("role", ["shut", "jail"])
def test_udp_flow_ends_although_conntrack_forgets_it(site, stack, role, kind):
    client, server = pair(site, "free", "free")
    made = flows(stack, client, server, UDP_PORTS)
    forget(client.node, server.node)
    assert arriving(made, 1) == arriving(made, 0) == len(made)

    forbid(site, client, server, f"{role}-{kind}")

    assert arriving(made, 1) == arriving(made, 0) == 0
    forget(client.node, server.node)
    assert arriving(made, 1) == arriving(made, 0) == 0
    for pod in (client, server):
        site.relabel(pod, "free")
    wait_until(lambda: arriving(made, 1) == len(made))


@each_kind
def test_allowed_udp_flow_goes_on_when_conntrack_forgets_it(site, stack, kind):
    web, db = pair(site, f"web-{kind}", f"db-{kind}")
    made = flows(stack, web, db, UDP_PORTS)

    for first in (1, 0):
        forget(web.node, db.node)
        assert arriving(made, first) == arriving(made, 1 - first) == len(made)


def successor(site, former):
    """A pod of n1 with these addresses, which no policy allows anything."""
    node = site.lab.node("n1")
    network = node.network().with_capability("ips", former)
    with mock.patch.object(type(node), "network", return_value=network):
        made = site.add_pod("n1", f"stranger-{next(NUMBERS)}", "free")
    assert made.addresses == former
    return made


@pytest.mark.parametrize("outage", all_at_night([frozen, killed], each_push=[frozen]))
def test_new_pod_inherits_nothing_while_npc_is_away(site, stack, outage):
    """The successors of the deleted pods also try to go on with their UDP flows."""
    kept, servers = zip(*(pair(site, f"web-{k}", f"db-{k}") for k in ("np", "cnp")), strict=True)
    gone = [site.add_pod("n1", f"gone-{next(NUMBERS)}", f"web-{k}") for k in ("np", "cnp")]
    wait_until(lambda: all(all(answers(*each)) for each in zip(gone, servers, strict=True)))
    addresses = [pod.addresses for pod in gone]
    listeners = []
    for near, far in flows(stack, gone[0], servers[0], [(40000, 5002)]):
        near.close()
        listeners.append(far)

    with outage(servers[0].node):
        for pod in gone:
            pod.node.delete_pod(pod.name)
            site.request("DELETE", f"{PODS}/{pod.name}", {})
        time.sleep(8)
        strangers = [successor(site, each) for each in addresses]
        senders = [stack.enter_context(datagrams(strangers[0], f, 40000)) for f in FAMILIES]
        for near, far in zip(senders, listeners, strict=True):
            near.connect(far.getsockname())

        assert arriving(list(zip(senders, listeners, strict=True)), 0) == 0
        for stranger, server, client in zip(strangers, servers, kept, strict=True):
            assert answers(stranger, server) == [False, False]
            assert answers(client, server) == [True, True]
    for stranger, server in zip(strangers, servers, strict=True):
        assert answers(stranger, server) == [False, False]
    site.relabel(strangers[0], "web-np")
    wait_until(lambda: all(answers(strangers[0], servers[0])), 30)


@pytest.mark.nightly
def test_address_of_the_own_node_is_closed_and_kept_while_npc_is_down(site):
    _, db = pair(site, "web-np", "db-np")
    gone = site.add_pod("n2", f"gone-{next(NUMBERS)}", "web-np")
    addresses = gone.addresses

    def closed():
        sets = (f"list set inet weave-npc withdrawn{family}" for family in (4, 6))
        return " ".join(host(db.node).run("nft", each) for each in sets).replace(",", " ").split()

    with killed(db.node):
        gone.node.delete_pod(gone.name)

        wait_until(lambda: {*addresses} <= {*closed()}, 20)
        with pytest.raises(CniError, match="in use"):
            successor(site, addresses)
    wait_until(lambda: {*addresses}.isdisjoint(closed()), 30)


@contextlib.contextmanager
def cut_off(node):
    """The node reaches neither the API server nor the gossip of others. Its tunnels work."""
    rules = "tcp dport { 6443, 6783 } drop; tcp sport { 6443, 6783 } drop"
    chain = f"chain in {{ type filter hook input priority -10; {rules}; }}"
    host(node).run("nft", f"table inet away {{ {chain}; }}")
    try:
        yield
    finally:
        host(node).run("nft", "delete table inet away")


@pytest.mark.nightly
@pytest.mark.xfail(strict=True, raises=PermissionError, reason="no source tells the node of it")
def test_new_pod_inherits_nothing_while_a_node_has_lost_the_api_server_and_the_mesh(site):
    web, db = pair(site, "web-np", "db-np")
    addresses = web.addresses

    with cut_off(db.node):
        web.node.delete_pod(web.name)
        site.request("DELETE", f"{PODS}/{web.name}", {})
        wait_until(lambda: "a new pod may have the access" in weave(db.node, "status"), 100)

        if any(answers(successor(site, addresses), db)):
            raise PermissionError("the new pod reaches the server")
