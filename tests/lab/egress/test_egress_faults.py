"""Egress addresses under faults and changes. No packet may reach the server with another source.

The pods of n1 leave through n2, and n3 has the second addresses. All nodes have `rp_filter=1`.
"""

from __future__ import annotations

import contextlib
import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from tests.lab.egress import egress_lab
from tests.lab.egress.egress_lab import (
    EGRESS,
    FIRST,
    PORT,
    RANGES,
    SECOND,
    SERVER,
    Server,
    ask,
    both,
    gateways,
    hold,
    inside,
    seen_as,
    socket_in,
    status,
    wait_for,
    wait_for_gateways,
)
from tests.lab.encryption import encrypted_lab
from tests.lab.encryption.encrypted_lab import router_of, wire
from tests.waiting import wait_until
from weave.router.v1 import router_pb2
from weave_lab import Lab, LabSpec

pytestmark = [pytest.mark.lab, pytest.mark.long]

FAILOVER_S = 10.0
NOTHING = "", ""
ENTRIES = f"{EGRESS},default/four={FIRST[0]},default/some={SECOND[0]}@{SERVER[0]}"
KEEPALIVED = """
vrrp_instance egress{version} {{
    state BACKUP
    nopreempt
    interface eth0
    virtual_router_id 5{version}
    advert_int 1
    virtual_ipaddress {{
        {address}
    }}
}}
"""


@pytest.fixture(scope="module")
def lab():
    with Lab.create(LabSpec("t-egress-faults", 3, RANGES, {"WEAVE_EGRESS": ENTRIES})) as made:
        egress_lab.make_strict(made)
        made.start()
        hold(made.node("n2"), FIRST)
        hold(made.node("n3"), SECOND)
        yield made


@pytest.fixture(scope="module")
def judges(lab):
    with egress_lab.outside(lab) as found:
        yield found


@pytest.fixture
def capture(judges):
    judges.take()
    return judges


@pytest.fixture
def n1(lab):
    return lab.node("n1")


@pytest.fixture
def n2(lab):
    return lab.node("n2")


@pytest.fixture
def pod(lab, n1, judges):
    """Without pods, a node returns to the first address."""
    wait_for_gateways(n1, ["n2", "n2"], 60)
    yield n1.add_pod("pay-0")
    lab.start()
    for node in lab.nodes():
        for each in node.pods():
            node.delete_pod(each.name)


def run(node, *argv):
    done = node.exec(argv)
    assert done.returncode == 0, done.stderr
    return done.stdout


def of_node(node):
    return node.layout.address, node.layout.address6


def restart(node, value):
    node.stop("router")
    node.start("router", environment={"WEAVE_EGRESS": value})
    node.wait_ready()


@contextlib.contextmanager
def streams(*pods):
    """Each pod sends a datagram every millisecond, on one connection for each family."""
    is_over = threading.Event()

    def send(sockets):
        while not is_over.wait(0.001):
            for each, address in sockets:
                with contextlib.suppress(OSError):
                    each.sendto(b"?", (address, 9))

    with contextlib.ExitStack() as stack:
        made = [
            (stack.enter_context(socket_in(pod, address, socket.SOCK_DGRAM)), address)
            for pod in pods
            for address in SERVER
        ]
        thread = threading.Thread(target=send, args=[made])
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()


@contextlib.contextmanager
def connections(pod, kind=socket.SOCK_STREAM):
    """An open connection in each family."""
    with contextlib.ExitStack() as stack:
        made = [stack.enter_context(socket_in(pod, address, kind, 2.0)) for address in SERVER]
        for each, address in zip(made, SERVER, strict=True):
            each.connect((address, PORT))
        yield lambda: tuple(map(ask, made))


@contextlib.contextmanager
def unplugged(lab, name):
    # Otherwise the bridge may lose its hardware address with the port.
    (bridge,) = wire(lab).ip_json("link", "show", "wire")
    wire(lab).run("ip", "link", "set", "wire", "address", bridge["address"])
    wire(lab).run("ip", "link", "set", name, "nomaster")
    try:
        yield
    finally:
        wire(lab).run("ip", "link", "set", name, "master", "wire")


@contextlib.contextmanager
def table(node, text):
    run(node, "nft", f"table inet other {{ {text}; }}")
    try:
        yield
    finally:
        run(node, "nft", "delete table inet other")


def test_entry_decides_about_its_families_and_destinations(pod, n1, capture):
    assert both(n1.add_pod("four")) == (FIRST[0], "")
    assert capture.take() == {FIRST[0]}
    some = n1.add_pod("some")
    assert both(some) == (SECOND[0], n1.layout.address6)
    assert seen_as(some, "10.99.0.254") == n1.address
    assert not status(n1).problems


def test_status_and_inspect_name_the_gateway(pod, n1, n2):
    entry = status(n1).egress[0]
    with router_of(n1) as router:
        (item,) = router.ListAttachments(router_pb2.ListAttachmentsRequest()).items[1:]
        views = [
            router.Inspect(router_pb2.InspectRequest(key=item.attachment.key, destination=each))
            for each in (*SERVER, n2.address)
        ]

    assert [[h.nickname for h in a.holders] for a in entry.addresses] == [["n2"]] * 2 + [["n3"]] * 2
    assert [(each.name, each.addresses) for each in entry.pods] == [
        ("default/pay-0", pod.addresses)
    ]
    assert status(n2).egress[0].remote_addresses == 2
    assert [view.egress.gateway.address for view in views] == [*FIRST, ""]
    assert [view.second.interface for view in views] == ["vxlan-6784", "vxlan-6784", "eth0"]


def test_nodes_and_answers_take_no_gateway_and_a_service_follows_its_endpoint(pod, n1, n2, lab):
    """The rules stand for those of kube-proxy and portmap."""
    rules = (
        f"ip daddr 10.96.0.1 dnat ip to {SERVER[0]}; ip6 daddr fd96::1 dnat ip6 to {SERVER[1]}; "
        f"ip daddr 10.96.0.2 dnat ip to {n2.address}; "
        f"tcp dport 30080 dnat ip to {pod.addresses[0]}:{PORT}; "
        f"tcp dport 30080 dnat ip6 to [{pod.addresses[1]}]:{PORT};"
    )
    run(n1, "ip", "address", "add", "169.254.20.10/32", "dev", "lo")
    with contextlib.ExitStack() as stack:
        stack.enter_context(
            table(n1, f"chain c {{ type nat hook prerouting priority -100; {rules} }}")
        )
        for place in (pod, n1, n2):
            stack.enter_context(Server(lambda work, at=place: inside(at, work)).running())

        assert (seen_as(pod, "10.96.0.1"), seen_as(pod, "fd96::1")) == both(pod)
        assert seen_as(pod, "10.96.0.2") == n1.address
        assert tuple(seen_as(pod, each) for each in of_node(n2)) == of_node(n1)
        assert seen_as(pod, FIRST[0]) == n1.address
        assert {seen_as(pod, n1.address), seen_as(pod, "169.254.20.10")} == {pod.address}
        for port, client in zip(of_node(n1), SERVER, strict=True):
            from_outside = partial(socket.create_connection, (port, 30080), 2, (client, 0))
            with wire(lab).call(from_outside) as connection:
                assert ask(connection) == client


def test_node_needs_no_route_to_the_server(pod, n1):
    for family in ("-4", "-6"):
        run(n1, "ip", family, "route", "del", "default")
    try:
        assert both(pod) == FIRST
    finally:
        for via in ("10.99.0.254", "fd99::254"):
            run(n1, "ip", "route", "add", "default", "via", via)


def test_connections_go_on_while_agents_are_down_and_start_again(pod, lab, n1, n2, capture):
    own = n2.add_pod("pay-1")
    with connections(pod) as far, connections(own) as near, streams(pod, own):
        n1.kill()
        n2.kill()
        assert (far(), near(), both(pod)) == (FIRST,) * 3
        for node in (n1, n2):
            node.start("router")
            wait_until(lambda at=node: any(each.pods for each in status(at).egress))
        assert (far(), near(), both(pod)) == (FIRST,) * 3
        lab.start()
        assert (far(), near(), both(pod)) == (FIRST,) * 3

    assert capture.take() == set(FIRST)


def test_pods_keep_their_address_when_the_router_has_lost_its_store(pod, n1, capture):
    with streams(pod):
        n1.kill("router")
        for path in (n1.layout.state_dir / "router").glob("state.db*"):
            path.unlink()
        n1.start("router")
        n1.wait_ready()

        assert both(pod) == FIRST
    assert "adopted an attachment from the kernel" in n1.log("router")
    assert capture.take() == set(FIRST)


def test_pod_that_starts_during_a_restart_of_its_gateway_loses_no_packet(pod, n1, n2, capture):
    with connections(pod) as older, ThreadPoolExecutor(1) as pool:
        n2.stop()
        first = pool.submit(lambda: both(n1.add_pod("pay-late")))
        wait_until(lambda: first.done() or "waits for the egress gateway" in n1.log("router"))
        assert both(n1.add_pod("other")) == of_node(n1)

        began = time.monotonic()
        n2.start()

        assert (first.result(), older()) == (FIRST, FIRST)
        print(f"the pod leaves {time.monotonic() - began:.1f} s after the start of the agent")
    assert capture.take() == {*FIRST, *of_node(n1)}


def test_first_pod_of_a_node_takes_a_gateway_whose_agent_runs(pod, n1, n2, capture):
    n1.delete_pod(pod.name)
    n2.stop()
    wait_for_gateways(n1, ["n3", "n3"])

    late = n1.add_pod("pay-late")

    assert both(late) == SECOND
    with connections(late) as opened:
        n2.start()
        n2.wait_ready()
        assert (opened(), both(n1.add_pod("pay-later"))) == (SECOND, SECOND)
    assert capture.take() == set(SECOND)


def test_new_pod_cannot_leave_until_the_gateway_knows_it(pod, n1, n2, capture):
    """The gateway stays down for longer than an ADD waits."""
    n2.kill("router")

    late = n1.add_pod("pay-late")

    assert both(late) == NOTHING
    assert capture.take() == set()
    n2.start("router")
    wait_for(late, FIRST)


def test_gateway_drops_pods_that_its_own_value_does_not_select(pod, n1, capture):
    restart(n1, f"{EGRESS},default/more-*={FIRST[0]}+{FIRST[1]}")
    try:
        more = n1.add_pod("more-0")

        assert [each.peer.nickname for each in status(n1).egress[1].gateways] == ["n2", "n2"]
        assert both(more) == NOTHING
        assert capture.take() == set()
    finally:
        n1.stop("router")


def test_no_packet_leaves_when_the_address_goes_while_the_router_is_down(pod, n2, capture):
    own = n2.add_pod("pay-1")
    with connections(pod) as far, connections(own) as near:
        n2.kill("router")
        hold(n2, FIRST, "del")
        capture.take()
        try:
            assert (far(), near(), both(pod), both(own)) == (NOTHING,) * 4
            assert capture.take() == set()
        finally:
            hold(n2, FIRST)


@pytest.mark.parametrize(
    ("removal", "sources"),
    # Only the routes name the former gateway. Without them, the first one that answers is kept.
    [("rule del pref 2", {*FIRST}), ("route flush table 67840", {*FIRST, *SECOND})],
)
def test_no_packet_leaves_without_the_routes_and_the_router_restores_them(
    pod, n1, capture, removal, sources
):
    n1.kill("router")
    with streams(pod):
        for family in ("-4", "-6"):
            run(n1, "ip", family, *removal.split())
        assert both(pod) == NOTHING
        n1.start("router")
        wait_until(lambda: set(both(pod)) <= sources, 30, state=lambda: both(pod))

    assert capture.take() == set(both(pod))


@pytest.mark.parametrize("name", ["n1", "n2"])
def test_pod_never_gets_the_address_of_a_node_after_a_flush(pod, lab, capture, name):
    """Without any rule, a pod sends with its own address."""
    with streams(pod):
        run(lab.node(name), "nft", "flush ruleset")
        wait_for(pod, FIRST)
        assert capture.take() - set(pod.addresses) == set(FIRST)

        wait_until(lambda: both(pod) and capture.take() == set(FIRST), 5)


def test_no_packet_leaves_while_the_gateway_boots(pod, lab, n2, capture):
    with streams(pod):
        n2.kill()
        run(n2, "ip", "link", "del", "vxlan-6784")
        run(n2, "nft", "flush ruleset")
        run(n2, "conntrack", "--flush")
        wait_for(pod, SECOND)
        lab.start()

    assert capture.take() <= {*FIRST, *SECOND}


@pytest.mark.parametrize("name", ["n1", "n2"])
def test_untracked_and_invalid_packets_do_not_leave(pod, lab, capture, name):
    rule = "chain c { type filter hook prerouting priority raw; udp dport 8080 notrack; }"
    with table(lab.node(name), rule):
        assert tuple(seen_as(pod, each, socket.SOCK_DGRAM) for each in SERVER) == NOTHING
    assert capture.take() == set()

    with connections(pod) as far:
        assert far() == FIRST
        run(lab.node(name), "sysctl", "net.netfilter.nf_conntrack_tcp_loose=0")
        run(lab.node(name), "conntrack", "--delete", "--dst", SERVER[0])
        run(lab.node(name), "conntrack", "--delete", "--dst", SERVER[1])
        try:
            assert far() == NOTHING
        finally:
            run(lab.node(name), "sysctl", "net.netfilter.nf_conntrack_tcp_loose=1")
    assert capture.take() == set(FIRST)


def test_pods_fail_over_in_time_and_do_not_switch_back(pod, lab, n1, capture):
    with streams(pod), connections(pod, socket.SOCK_DGRAM) as datagrams:
        with unplugged(lab, "n2"):
            began = time.monotonic()
            wait_until(lambda: both(pod, 0.2) == SECOND, FAILOVER_S)
            print(f"failover after {time.monotonic() - began:.1f} s")
        wait_for_gateways(lab.node("n3"), ["n2", "n2"], 60)
        encrypted_lab.wait(lab, egress_lab.has_only(router_pb2.PATH_KIND_VXLAN))
        assert both(pod) == SECOND
        restart(n1, ENTRIES)

        encrypted_lab.wait(lab, egress_lab.has_only(router_pb2.PATH_KIND_VXLAN))
        wait_until(lambda: status(n1).egress[0].addresses[0].holders)
        assert (both(pod), gateways(n1)) == (SECOND, ["n3", "n3"])
        wait_until(lambda: datagrams() == SECOND, 10)
    assert capture.take() == {*FIRST, *SECOND}


def test_status_and_metrics_tell_that_there_is_no_gateway(pod, lab, n1, n2, capture):
    holders = (n2, FIRST), (lab.node("n3"), SECOND)
    for node, addresses in holders:
        hold(node, addresses, "del")
    try:
        wait_until(lambda: "no node has 10.99.0.202" in str(status(n1).problems))
        wait_for_gateways(n1, ["", ""])
        metrics = run(n1, "curl", "-s", "http://127.0.0.1:6784/metrics")

        assert status(n1).ready
        assert 'without_gateway{family="ipv6",selector="default/pay-*"} 1.0' in metrics
        assert both(pod) == NOTHING
        assert capture.take() == set()
    finally:
        for node, addresses in holders:
            hold(node, addresses)
    wait_until(lambda: not status(n1).problems)


@pytest.mark.parametrize("name", ["n1", "n2"])
def test_running_pod_follows_the_value(pod, lab, capture, name):
    node, swapped = lab.node(name), "default/run-*=" + "+".join(SECOND)
    running = node.add_pod("run-0")
    # Without the value, only this keeps the masquerade from choosing the address.
    run(
        lab.node("n2"),
        "ip",
        "address",
        "change",
        f"{FIRST[1]}/64",
        "dev",
        "eth0",
        "preferred_lft",
        "0",
    )
    steps = [(f"{ENTRIES},default/run-*={'+'.join(FIRST)}", FIRST), (swapped, SECOND)]
    with streams(running), connections(running, socket.SOCK_DGRAM) as datagrams:
        before = of_node(node)
        for value, wanted in [*steps, ("", of_node(node))]:
            with connections(running) as stream:
                assert (stream(), datagrams()) == (before, before)
                for each in lab.nodes():
                    restart(each, value)
                wait_for(running, wanted)
                wait_until(lambda to=wanted: datagrams() == to, 10)
                assert stream() == NOTHING
            assert capture.take() == {*before, *wanted}
            before = wanted

    wait_until(lambda: "egress" not in run(node, "nft", "list table inet weave"))
    left = run(node, "sh", "-c", "ip rule; ip -6 rule; ip route show table all")
    for each in lab.nodes():
        each.stop("router")
    assert "67840" not in left


def test_one_pod_cannot_fill_the_neighbour_table_of_the_gateway(pod, n1, n2):
    modest = n1.add_pod("pay-modest")
    run(n2, "ip", "route", "add", "198.18.0.0/16", "dev", "eth0")
    try:
        with socket_in(pod, SERVER[0], socket.SOCK_DGRAM) as scanner:
            for number in range(2000):
                scanner.sendto(b"", (f"198.18.{number // 250}.{number % 250 + 1}", 9))

        assert 600 < run(n2, "ip", "neighbour").count("198.18.") < 800
        assert both(modest) == FIRST
        wait_until(lambda: f"{pod.address} of node n1 sends to so many" in str(status(n2).problems))
    finally:
        run(n2, "ip", "route", "del", "198.18.0.0/16")


def test_gateway_holds_back_a_pod_with_too_many_connections(pod, n1, n2):
    """The router adds this element when the conntrack table of the whole machine is nearly full."""
    modest = n1.add_pod("pay-modest")

    run(n2, "nft", f"add element inet weave held_back4 {{ {pod.address} }}")

    assert (seen_as(pod, SERVER[0]), seen_as(modest, SERVER[0])) == ("", FIRST[0])
    run(n2, "nft", "flush set inet weave held_back4")


@contextlib.contextmanager
def keepalived(node, folder: Path):
    config = folder / f"{node.name}.conf"
    addresses = zip((4, 6), (f"{FIRST[0]}/32", f"{FIRST[1]}/128"), strict=True)
    config.write_text("".join(KEEPALIVED.format(version=v, address=a) for v, a in addresses))
    pids = [f"--{kind}={folder}/{node.name}-{kind}" for kind in ("pid", "vrrp_pid")]
    command = ["keepalived", "--dont-fork", "--no-syslog", "--vrrp", f"--use-file={config}", *pids]
    # At its start it closes each possible descriptor.
    limited = [*node.enter(), "prlimit", "--nofile=1024", *command, "--log-console"]
    log = folder / f"{node.name}.log"
    with log.open("w") as output, subprocess.Popen(limited, stderr=output) as process:
        try:
            wait_until(lambda: log.read_text().count("Entering BACKUP") == 2, state=log.read_text)
            yield
        finally:
            process.terminate()


@pytest.mark.parametrize("fault", ["node", "keepalived-with-agents"])
def test_pods_follow_an_address_that_keepalived_moves(pod, lab, n1, n2, capture, tmp_path, fault):
    n3 = lab.node("n3")
    hold(n3, SECOND, "del")
    hold(n2, FIRST, "del")
    try:
        with contextlib.ExitStack() as stack, contextlib.ExitStack() as first:
            first.enter_context(keepalived(n2, tmp_path))
            wait_until(lambda: all(a in run(n2, "ip", "address") for a in FIRST))
            stack.enter_context(keepalived(n3, tmp_path))
            wait_for(pod, FIRST)
            stack.enter_context(streams(pod))

            began = time.monotonic()
            if fault == "node":
                stack.enter_context(unplugged(lab, "n2"))
            else:
                # The tunnel still answers, and the document still claims the address.
                n2.kill()
                first.close()
            wait_until(lambda: both(pod, 0.2) == FIRST and gateways(n1) == ["n3"] * 2, FAILOVER_S)
            print(f"failover after {time.monotonic() - began:.1f} s")

        assert capture.take() == set(FIRST)
    finally:
        hold(n2, FIRST)
        hold(n3, SECOND)


def test_router_refuses_an_address_of_the_pod_range(pod, n1):
    n1.stop("router")

    done = n1.try_out("router", environment={"WEAVE_EGRESS": "default=10.32.0.9"})

    assert done.returncode
    assert "10.32.0.9 is inside the address range of pods" in done.stderr
    assert "Traceback" not in done.stderr


def test_reset_removes_rules_and_routes(lab, n1, pod):
    with router_of(n1) as router:
        router.Reset(router_pb2.ResetRequest())

    listed = "ip rule; ip -6 rule; ip route show table all; nft list ruleset"
    left = run(n1, "sh", "-c", listed)
    n1.stop("router")
    assert "67840" not in left
    assert "egress" not in left
