"""A policy allows domain names. The tests with real resolvers and clients are elsewhere."""

import contextlib
import json
import os
import re
import signal
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.lab.domain_names import domains
from tests.lab.domain_names.domains import (
    CACHE,
    PORT,
    SERVICE,
    SERVICE6,
    UNLISTED,
    asking,
    connects,
    echoes,
    is_closed,
    look_up,
    open_socket,
    opens,
    response,
)
from tests.lab.fast_path.test_fast_path import ON, fast_path
from tests.lab.spaces import datagrams, host, inside
from tests.waiting import wait_until
from weave_npc.kernel.answer_queue import AnswerQueue
from weave_npc.kernel.answer_rules import RENEWAL

pytestmark = pytest.mark.lab

NAMES = ["example.org", "*.example.org", "*.svc.cluster.local"]


@pytest.fixture(scope="module")
def site():
    variables = {**ON, "WEAVE_NAME_GRACE": "1s"}
    with domains.site_with_resolvers("t-domains", **variables) as made:
        made.allow("job", NAMES)
        yield made


@pytest.fixture(scope="module")
def job(site):
    pod = site.add_pod("job")
    for resolver in (SERVICE, SERVICE6):
        wait_until(lambda: is_answered(site, pod, resolver))  # noqa: B023
    return pod


def is_answered(site, pod, resolver):
    with contextlib.suppress(OSError):
        return look_up(pod, site.name("other.test")[0], resolver)
    return False


def queues(site):
    """A line for each: its number, its program, the packets that wait, and more."""
    return host(site.node).run("cat", "/proc/net/netfilter/nfnetlink_queue")


def waiting(site):
    return sum(int(line.split()[2]) for line in queues(site).splitlines())


@contextlib.contextmanager
def restarted(site, **variables):
    site.restart_npc(**variables)
    try:
        yield
    finally:
        site.restart_npc()


@contextlib.contextmanager
def download(pod, address):
    with open_socket(pod, address, socket.SOCK_STREAM) as made:
        made.connect((address, PORT))
        assert echoes(made)
        yield made


@pytest.mark.parametrize("tcp", [False, True], ids=["udp", "tcp"])
@pytest.mark.parametrize("resolver", [SERVICE, SERVICE6, CACHE])
@pytest.mark.parametrize("version", [4, 6])
@pytest.mark.parametrize("addresses", [1, 150])
def test_first_packet_after_the_answer_passes(site, job, resolver, tcp, version, addresses):
    names = [site.name(version=version, addresses=addresses) for _ in range(3)]
    assert is_closed(job, names[0][1][-1])

    assert [opens(job, each, resolver, tcp=tcp) for each in names] == [True] * 3


def test_table_needs_no_repair_and_nft_lists_it(site, job):
    assert opens(job, site.name())
    assert opens(job, site.name("a" * 60 + "." + "b" * 60 + ".example.org", version=6))

    assert "has all policy rules" in site.weave("policy", "verify")
    assert "repaired" not in site.node.log("npc")
    assert site.node.exec(["weave", "verify"]).returncode == 0
    assert '"open n' in site.table()
    assert json.loads(host(site.node).run("nft", "-j", "list", "ruleset"))


def test_other_names_and_other_resolvers_open_nothing(site, job):
    for named, resolver in ((site.name("other.test"), SERVICE), (site.name(), UNLISTED)):
        assert look_up(job, named[0], resolver)
        assert is_closed(job, named[1][0])


def test_lasting_connections_to_the_resolver_teach_each_answer(site, job):
    """The flow cache would carry all but the first answers past the queue."""
    wait_until(lambda: not any(map(fast_path(site.node).get, ("Reason", "LeftAlone"))))
    for tcp in (False, True):
        with asking(job, tcp=tcp) as ask:
            for _ in range(20):
                (other, _), (asked, [address]) = site.name("other.test"), site.name()
                # The kernel stores a UDP connection that is two seconds old.
                wait_until(lambda: ask(other) and (tcp or is_assured(site, job)))  # noqa: B023
                for _ in range(5):
                    ask(other)
                assert connects(job, address, after=lambda: ask(asked))  # noqa: B023


def is_assured(site, pod):
    words = "conntrack", "-L", "-p", "udp", "-s", pod.address, "--status", "ASSURED"
    return bool(host(site.node).run(*words))


def test_answers_over_tcp_count_although_segments_are_lost(site, job):
    """Every fifth segment is lost before the queue, and every seventh after it."""
    rules = "table inet loss {{ {}; {}; }}".format(
        *(
            f"chain {name} {{ type filter hook postrouting priority {priority}; "
            f"tcp sport 53 meta length > 100 numgen inc mod {every} 0 counter drop; }}"
            for name, priority, every in (("before", 200, 5), ("after", 300, 7))
        )
    )
    node, resolver = host(site.node), inside(site.resolver)
    resolver.run("ip", "link", "set", "eth0", "gso_max_segs", "1")
    node.run("nft", rules)
    try:
        with asking(job, tcp=True) as ask:
            for _ in range(8):
                asked, addresses = site.name(addresses=400)
                assert connects(job, addresses[-1], after=lambda: ask(asked))  # noqa: B023
        assert "packets 0 " not in node.run("nft", "list table inet loss")
    finally:
        node.run("nft", "delete table inet loss")


def test_pod_cannot_teach_an_address(site, job):
    """A neighbour answers from port 53: unasked, asked, and from the resolver's address."""
    address, forger = site.address(), site.add_pod("other")
    message = response("example.org.", f"example.org. 300 IN A {address}")
    with (
        open_socket(forger, forger.address, socket.SOCK_DGRAM) as forging,
        open_socket(forger, SERVICE, socket.SOCK_DGRAM) as spoofing,
        open_socket(job, job.address, socket.SOCK_DGRAM) as victim,
    ):
        forging.bind((forger.address, 53))
        spoofing.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
        spoofing.bind((SERVICE, 53))
        victim.bind((job.address, 4000))
        victim.sendto(site.name("other.test")[0], (SERVICE, 53))
        victim.recv(512)

        spoofing.sendto(message, (job.address, 4000))
        forging.sendto(message, (job.address, 4000))
        assert victim.recvfrom(512)[1] == (forger.address, 53)
        victim.sendto(b"?", (forger.address, 53))
        forging.sendto(message, forging.recvfrom(1)[1])
        assert victim.recv(512) == message

    assert is_closed(job, address)


def test_connection_from_port_53_of_a_resolver_teaches_nothing(site, job):
    """A masquerade can give a pod's own connection the address of a resolver."""
    address, forger = site.address(), site.add_pod("other")
    message = response("example.org.", f"example.org. 300 IN A {address}")
    node = host(site.node)
    snat = f"ip saddr {forger.address} snat to {SERVICE}"
    node.run(
        "nft",
        f"table ip hairpin {{ chain a {{ type nat hook postrouting priority 90; {snat}; }}; }}",
    )
    try:
        with (
            open_socket(forger, forger.address, socket.SOCK_DGRAM) as forging,
            open_socket(job, job.address, socket.SOCK_DGRAM) as victim,
        ):
            forging.bind((forger.address, 53))
            victim.bind((job.address, 4001))
            for _ in range(2):
                forging.sendto(message, (job.address, 4001))
                assert victim.recvfrom(512)[1] == (SERVICE, 53)
                victim.sendto(b"?", (SERVICE, 53))
    finally:
        node.run("nft", "delete table ip hairpin")

    assert is_closed(job, address)


def test_only_names_of_the_cluster_open_its_pods(site, job):
    pod = site.resolver.address

    look_up(job, site.name(addresses=[pod])[0])
    assert is_closed(job, pod)
    assert f"has the address {pod}, which stays closed" in site.weave("status")

    assert opens(job, site.name("default.svc.cluster.local", addresses=[pod]))


def test_address_closes_after_its_ttl_although_npc_restarts(site, job):
    asked, [address] = site.name(ttl_s=3)
    look_up(job, asked)

    site.restart_npc()

    del site.servers.answers[asked[2:]]
    wait_until(lambda: is_closed(job, address), 10)


def test_download_outlives_its_ttl_and_npc_but_not_its_policy(site):
    site.allow("loader", ["*.example.org", "*.example.net"])
    pod = site.add_pod("loader")
    names = site.name(ttl_s=1), site.name("example.net", ttl_s=1)
    with contextlib.ExitStack() as stack:
        running = []
        for asked, [address] in names:
            look_up(pod, asked)
            del site.servers.answers[asked[2:]]
            running.append(stack.enter_context(download(pod, address)))
        wait_until(lambda: all(is_closed(pod, address) for _, [address] in names))

        # Each of these makes npc judge all connections of the pod again.
        site.restart_npc()
        site.allow("loader", ["*.example.org", "a.test"], method="PUT")

        wait_until(lambda: not echoes(running[1], 0.3))
        assert echoes(running[0])
        assert is_closed(pod, names[0][1][0])
    site.remove_policy("loader")


def test_expired_name_is_forgotten_after_its_last_connection(site, job):
    (used, [address]), (unused, [other]) = site.name(ttl_s=0), site.name(ttl_s=0)
    look_up(job, used)
    with download(job, address):
        look_up(job, unused)
        assert f" {other} . " in site.table()

        wait_until(lambda: f" {other} . " not in site.table())

        assert f" {address} . " in site.table()


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "stopped"])
def test_dns_and_known_addresses_work_without_npc(site, job, fault):
    known, new = site.name(), site.name()
    assert opens(job, known)
    pid = site.node.service_process("npc").pid
    try:
        if fault is signal.SIGKILL:
            site.node.kill("npc")
            wait_until(lambda: not queues(site))
        else:
            os.kill(pid, fault)
            lease = "nft", "list set inet weave-npc answers-lease"
            wait_until(lambda: "expires" not in host(site.node).run(*lease), limit_s=4)

        for resolver in (SERVICE, CACHE):
            assert look_up(job, new[0], resolver)
            assert look_up(job, new[0], resolver, tcp=True)
        assert connects(job, known[1][0])
        assert is_closed(job, new[1][0])
    finally:
        if fault is signal.SIGKILL:
            site.start_npc()
        else:
            os.kill(pid, signal.SIGCONT)
            wait_until(lambda: "expires" in host(site.node).run(*lease))

    assert connects(job, known[1][0])
    assert opens(job, new)


@pytest.mark.parametrize(
    ("resolver", "addresses"), [(SERVICE, 1), (SERVICE, 150), (SERVICE6, 150), (CACHE, 1)]
)
def test_answer_arrives_although_a_hook_goes_while_it_waits(site, job, resolver, addresses):
    """The kernel then drops all queued packets."""
    asked, [*_, address] = site.name(addresses=addresses)
    node, pid = host(site.node), site.node.service_process("npc").pid
    node.run("nft", "table ip gone { chain a { type filter hook input priority 0; }; }")
    with open_socket(job, resolver, socket.SOCK_DGRAM) as made:
        made.connect((resolver, 53))
        os.kill(pid, signal.SIGSTOP)
        try:
            made.send(asked)
            wait_until(lambda: waiting(site) == 1, limit_s=1)
            node.run("nft", "delete table ip gone")
            wait_until(lambda: waiting(site) == 0, limit_s=1)
        finally:
            os.kill(pid, signal.SIGCONT)

        assert connects(job, address, after=lambda: made.recv(65535))


def test_pods_that_come_and_go_cost_no_answer_and_no_first_connection(site, job):
    def churn():
        pod = site.add_pod("job")
        try:
            return opens(pod, site.name())
        finally:
            site.delete_pod(pod)

    results = []
    with ThreadPoolExecutor(1) as thread:
        churned = [thread.submit(churn) for _ in range(20)]
        while not churned[-1].done():
            results.append(opens(job, site.name(version=(4, 6)[len(results) % 2])))

    assert [each.result() for each in churned] == [True] * 20
    assert (len(results) > 100, results.count(False)) == (True, 0)


def test_noisy_pod_costs_its_neighbour_nothing(site, job):
    limits = {"WEAVE_NAMES_PER_POD": "20", "WEAVE_NAME_ANSWERS_PER_SECOND": "50"}
    with restarted(site, **limits):
        noisy, known = site.add_pod("job"), site.name()
        assert opens(job, known)

        with asking(noisy) as ask:
            for _ in range(5):
                assert all(ask(site.name()[0]) for _ in range(200))
                assert opens(job, site.name())

        assert connects(job, known[1][0])
        wait_until(lambda: "raise WEAVE_NAME_ANSWERS_PER_SECOND" in site.weave("status"))
        assert "raise WEAVE_NAMES_PER_POD" in site.weave("status")
        metrics = host(site.node).run("curl", "-s", "http://127.0.0.1:6781/metrics")
        for limit in ("names", "answers"):
            assert re.search(rf'over_limit_total{{limit="{limit}"}} [1-9]', metrics)
        site.delete_pod(noisy)


def test_pod_with_ever_new_addresses_does_not_stop_kube_proxy(site, job):
    """iptables begins again whenever a table changes while it reads."""
    rules = "".join(f"-A MANY -d 10.96.{n // 250}.{n % 250} -j RETURN\n" for n in range(5000))
    restore = ["timeout", "25", "iptables-nft-restore", "--noflush"]
    assert site.node.exec(restore, stdin=f"*raw\n:MANY -\n{rules}COMMIT\n").returncode == 0
    with ThreadPoolExecutor(1) as thread, asking(job) as ask:
        save = ["sh", "-c", "sleep 1; timeout 25 iptables-nft-save"]
        saving = thread.submit(site.node.exec, save)
        while not saving.done():
            asked, [address] = site.name()
            assert connects(job, address, after=lambda: ask(asked))  # noqa: B023
    site.node.exec(restore, stdin="*raw\n-F MANY\n-X MANY\nCOMMIT\n")

    assert saving.result().stdout.count("-A MANY") == 5000


def test_pod_cannot_send_with_the_priority_of_npc(site, job):
    other, resolver = site.add_pod("other"), site.resolver
    for index, family in enumerate((socket.AF_INET, socket.AF_INET6)):
        target = resolver.addresses[index]
        with (
            datagrams(resolver, family, 4002) as far,
            open_socket(other, target, socket.SOCK_DGRAM) as near,
        ):
            for priority in range(RENEWAL, RENEWAL + 4):
                near.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, priority)
                near.sendto(b"?", (target, 4002))
                assert far.recvfrom(1)[1][0] == other.addresses[index]


def test_queue_of_another_program_gets_no_answer_and_causes_an_event(site, job):
    site.node.kill("npc")
    wait_until(lambda: not queues(site))
    other = host(site.node).call(lambda: AnswerQueue(6784))
    with contextlib.closing(other):
        site.start_npc()
        named = site.name()

        assert look_up(job, named[0])
        assert is_closed(job, named[1][0])
        assert "another program has NFQUEUE 6784" in site.weave("status")
        wait_until(lambda: "another program has NFQUEUE 6784" in site.events())

    wait_until(lambda: opens(job, site.name()))


def test_staged_policy_opens_and_blocks_nothing_until_it_is_enforced(site, job):
    site.allow("trial", NAMES, is_staged=True)
    pod = site.add_pod("trial")
    listed, other = site.name(), site.name("other.test")

    assert opens(pod, listed)
    assert opens(pod, other)
    assert is_closed(job, listed[1][0])
    wait_until(lambda: ".other.test" in site.weave("policy", "drops"))

    with download(pod, listed[1][0]) as running:
        site.allow("trial", NAMES, method="PUT")
        wait_until(lambda: is_closed(pod, other[1][0]))
        assert connects(pod, listed[1][0])
        assert echoes(running)
    site.remove_policy("trial")


def test_nothing_stays_after_the_last_policy(site, job):
    def traces():
        return re.findall("answer|names[46]|lookups|asking", site.table()) or queues(site)

    site.remove_policy("job")
    wait_until(lambda: not traces())
    assert "DomainNames" not in site.weave("status")
    assert "has all policy rules" in site.weave("policy", "verify")

    site.allow("job", NAMES)
    wait_until(lambda: is_closed(job, site.address()))
    assert opens(job, site.name())
    assert "DomainNames: 1 open (1 addresses" in site.weave("status")
