"""A client of a deleted pod fails at once, and one of a live pod survives a missing route."""

import contextlib
import errno
import socket

import pytest

from tests.lab.multicast.members import shell
from tests.lab.sockets import sockets_in
from tests.waiting import wait_until

pytestmark = [pytest.mark.lab, pytest.mark.parametrize("v", [0, 1], ids=["IPv4", "IPv6"])]

PORT = 2049
SERVICE = "10.96.0.49", "fd00:96::49"
# The kernel sends one client six ICMP errors at once.
TRIES = 20


@pytest.fixture
def stack():
    with contextlib.ExitStack() as made:
        yield made


@pytest.fixture(scope="module")
def clients(dual_stack):
    """The server is on n2."""
    nodes = dual_stack.nodes()
    for node in nodes:
        shell(node, f"ip route add {SERVICE[1]} dev eth0")
    yield [*nodes, *(node.add_pod("client") for node in nodes)]
    for node in nodes:
        shell(node, f"ip route delete {SERVICE[1]}; nft delete table inet services")


@pytest.fixture
def server(dual_stack, clients):
    node = dual_stack.node("n2")
    pod = node.add_pod("server")
    lead_service(dual_stack, pod)
    yield pod
    for each in node.pods():
        if each.name != "client":
            node.delete_pod(each.name)


def lead_service(lab, pod):
    """As kube-proxy, which also masquerades the calls of a node."""
    rules = "".join(
        f"{ip} daddr {service} dnat {ip} to {address};"
        for ip, service, address in zip(("ip", "ip6"), SERVICE, pod.addresses, strict=True)
    )
    chains = [
        *(f"{hook} priority -100; {rules}" for hook in ("prerouting", "output")),
        "postrouting priority 100; ct status dnat fib saddr type local masquerade;",
    ]
    text = "".join(f"chain c{n} {{ type nat hook {each} }};" for n, each in enumerate(chains))
    table = "table inet services"
    for node in lab.nodes():
        shell(node, f"nft 'add {table}; flush {table}; {table} {{ {text} }}'")


def listen(stack, pod, address):
    (made,) = sockets_in(stack, pod, address)
    made.bind(("", PORT))
    made.listen(64)
    return made


def errors(stack, client, address, count=TRIES):
    tries = sockets_in(stack, client, address, count=count)
    for each in tries:
        each.settimeout(0.9)
    return {errno.errorcode.get(each.connect_ex((address, PORT)), "none") for each in tries}


def wait_refused(stack, client, address):
    wait_until(lambda: errors(stack, client, address, 1) == {"ECONNREFUSED"}, 10)


def test_each_client_is_refused_each_time(stack, clients, server, v):
    address = server.addresses[v]

    server.node.delete_pod("server")

    wait_refused(stack, clients[0], address)
    for client in clients:
        assert errors(stack, client, address) == {"ECONNREFUSED"}, client
        assert errors(stack, client, SERVICE[v]) == {"ECONNREFUSED"}, client


def test_open_connection_is_reset_and_a_datagram_is_refused(stack, clients, server, v):
    address = server.addresses[v]
    listen(stack, server, address)
    held = [(sockets_in(stack, c, to)[0], to) for c in clients for to in (address, SERVICE[v])]
    for each, to in held:
        each.connect((to, PORT))

    server.node.delete_pod("server")

    wait_refused(stack, clients[0], address)
    for each, _ in held:
        each.send(b"?")
        with pytest.raises(ConnectionResetError):
            each.recv(1)
    for client in clients[2:]:
        (asking,) = sockets_in(stack, client, address, socket.SOCK_DGRAM)
        asking.connect((SERVICE[v], PORT))
        asking.send(b"?")
        with pytest.raises(ConnectionRefusedError):
            asking.recv(1)


def test_first_try_from_the_same_port_reaches_the_next_pod(dual_stack, stack, clients, server, v):
    """An NFS client keeps its port. A conntrack entry would lead it to the old pod for 120 s."""

    def error(client):
        with contextlib.ExitStack() as short:
            (made,) = sockets_in(short, client, SERVICE[v])
            made.bind(("", 700 + v))
            made.settimeout(0.9)
            return made.connect_ex((SERVICE[v], PORT))

    address = server.addresses[v]
    server.node.delete_pod("server")
    wait_refused(stack, clients[0], address)
    assert [error(each) for each in clients] == [errno.ECONNREFUSED] * len(clients)

    successor = server.node.add_pod("successor")
    listen(stack, successor, SERVICE[v])
    lead_service(dual_stack, successor)

    assert [error(each) for each in clients] == [0] * len(clients)


def test_client_is_refused_after_a_flush_and_a_restart(stack, clients, server, v):
    address, node = server.addresses[v], server.node
    node.delete_pod("server")

    shell(node, "nft delete table inet weave")
    wait_refused(stack, clients[0], address)
    node.stop("router")
    node.start("router")
    node.wait_ready()

    assert errors(stack, clients[0], address) == {"ECONNREFUSED"}


def test_missing_route_resets_no_connection_of_a_live_pod(stack, clients, server, v):
    address, node = server.addresses[v], server.node
    listener, pairs = listen(stack, server, address), []
    for client in clients:
        for to in (address, SERVICE[v]):
            (near,) = sockets_in(stack, client, to)
            near.connect((to, PORT))
            pairs.append((near, stack.enter_context(listener.accept()[0])))

    node.kill("router")
    shell(node, f"ip route delete {address}")
    for near, _ in pairs:
        near.send(b"?")
    refusals = errors(stack, clients[0], address, 1)
    node.start("router")
    node.wait_ready()

    assert "ECONNREFUSED" not in refusals
    for near, far in pairs:
        far.settimeout(30)
        far.send(far.recv(1))
        assert near.recv(1) == b"?"
