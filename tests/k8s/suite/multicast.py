"""Multicast with the chart's privileges, beside kube-proxy and Docker's firewall."""

import pytest

from tests.k8s import proxy
from tests.k8s.agents import weave
from tests.k8s.workload import IMAGE, address, deploy, remove, running
from tests.waiting import wait_until

GROUP = "239.1.1.1"
# Sends a datagram of several fragments each second, and prints the senders that it hears.
MEMBER = f"""
import socket, threading, time
member = socket.socket(type=socket.SOCK_DGRAM)
member.bind(("", 5000))
group = socket.inet_aton("{GROUP}")
member.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, group + bytes(4))
def listen():
    while True:
        print(member.recvfrom(8000)[1][0], flush=True)
threading.Thread(target=listen).start()
while True:
    member.sendto(bytes(8000), ("{GROUP}", 5000))
    time.sleep(1)
"""


@pytest.fixture
def members(cluster):
    proxy.start(cluster, "iptables")
    container = {"name": "main", "image": IMAGE, "command": ["python3", "-c", MEMBER]}
    deploy(cluster, "member", 3, containers=[container])
    yield running(cluster, "member")
    remove(cluster, "member")
    proxy.stop(cluster)


def test_members_on_all_nodes_hear_each_other(cluster, members):
    def heard():
        return [set(cluster.kubectl("logs", pod["metadata"]["name"]).split()) for pod in members]

    wait_until(lambda: heard() == [set(map(address, members))] * 3, state=heard)

    assert len({pod["spec"]["nodeName"] for pod in members}) == 3
    assert "default/member-" in weave(cluster, cluster.nodes[0], "status", "multicast")
