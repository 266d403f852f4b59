"""A pod keeps its source port behind the masquerade, unless the port is one of the node."""

import contextlib
import shutil
import socket

import pytest

from tests.kernel import packets
from tests.lab.encryption.encrypted_lab import wire
from tests.lab.multicast.members import shell
from tests.lab.sharing import DUAL_STACK_RANGES
from tests.lab.sockets import sockets_in
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec

pytestmark = [pytest.mark.lab, pytest.mark.parametrize("outside", ["10.99.0.254", "fd99::254"])]

TCP, UDP = socket.SOCK_STREAM, socket.SOCK_DGRAM
HOST_PORT = 5061


@pytest.fixture(scope="module")
def lab():
    spec = LabSpec("t-source-ports", 1, DUAL_STACK_RANGES, {"WEAVE_CHAIN": "portmap"})
    with Lab.create(spec) as made:
        shutil.copy("/usr/lib/cni/portmap", made.node("n1").layout.bin_dir)
        made.start()
        yield made


@pytest.fixture(scope="module")
def pod(lab):
    return lab.node("n1").add_pod("caller")


@pytest.fixture
def keeps(lab, outside):
    """Whether the outside sees this source port. Each call has a new server."""

    def call(pod, kind, port):
        with contextlib.ExitStack() as stack:
            far = wire(lab).call(lambda: socket.socket(packets.family_of(outside), kind))
            stack.enter_context(far).bind((outside, 0))
            far.settimeout(5)
            (near,) = sockets_in(stack, pod, outside, kind)
            near.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            near.bind(("", port))
            if kind == UDP:
                near.sendto(b"?", far.getsockname())
                return far.recvfrom(1)[1][1] == port
            far.listen()
            near.connect(far.getsockname())
            return stack.enter_context(far.accept()[0]).getpeername()[1] == port

    return call


@pytest.mark.parametrize(
    ("kind", "port"), [(UDP, 500), (UDP, 5060), (UDP, 30000), (UDP, 41641), (TCP, 20), (TCP, 45000)]
)
def test_free_port_is_kept(pod, keeps, kind, port):
    assert keeps(pod, kind, port)


@pytest.mark.parametrize(("kind", "port"), [(TCP, 6783), (UDP, 6785), (TCP, 30080)])
def test_port_of_the_mesh_or_of_a_service_is_changed(pod, keeps, kind, port):
    assert not keeps(pod, kind, port)


def test_port_is_changed_while_the_node_serves_it(pod, keeps, outside):
    """Else the pod would get what the other host sends to that server."""
    with contextlib.ExitStack() as stack:
        for kind in (TCP, UDP):
            (server,) = sockets_in(stack, pod.node, outside, kind)
            server.bind(("", 10250))
            if kind == TCP:
                server.listen()

        wait_until(lambda: not keeps(pod, TCP, 10250) and not keeps(pod, UDP, 10250), 15)
        shell(pod.node, "nft delete table inet weave")
        wait_until(lambda: "10250" in shell(pod.node, "nft list ruleset"), 15)
        assert not keeps(pod, UDP, 10250)


def test_new_server_counts_after_a_restart_of_the_router(pod, keeps, outside):
    pod.node.kill("router")
    pod.node.start("router")
    pod.node.wait_ready()
    with contextlib.ExitStack() as stack:
        (server,) = sockets_in(stack, pod.node, outside, UDP)
        server.bind(("", 10251 + (":" in outside)))

        wait_until(lambda: not keeps(pod, UDP, server.getsockname()[1]), 15)


def test_host_port_is_kept_only_for_its_pod(pod, keeps):
    port = {"hostPort": HOST_PORT, "containerPort": HOST_PORT, "protocol": "udp"}
    owner = pod.node.add_pod("owner", ports=[port])
    try:
        wait_until(lambda: not keeps(pod, UDP, HOST_PORT), 15)

        assert keeps(owner, UDP, HOST_PORT)
    finally:
        pod.node.delete_pod("owner")
        wait_until(lambda: str(HOST_PORT) not in shell(pod.node, "nft list table inet weave"), 15)
