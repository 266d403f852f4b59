"""A change also stops a connection on the fast path, at the latest when its lease ends."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from dataclasses import replace

import pytest

from tests.fast_path import changes
from tests.fast_path.stream import Stream, waiting
from tests.lab.fast_path.test_fast_path_packets import LEASE_S
from tests.lab.kubernetes import PODS, Cluster, pod_object
from tests.lab.spaces import Space
from tests.waiting import wait_until
from weave_lab.cni import Sandbox

pytestmark = pytest.mark.lab

# A datagram that waits for a CPU gets its lease later than it was sent.
MARGIN_S = 0.02


@pytest.fixture(scope="module")
def kubernetes() -> Iterator[Cluster]:
    with changes.cluster("t-fast-changes") as made:
        yield made


@pytest.mark.parametrize("change", changes.CHANGES)
def test_no_packet_arrives_after_the_lease(kubernetes: Cluster, change: str) -> None:
    assert changes.lateness_s(kubernetes, change, LEASE_S) < LEASE_S + MARGIN_S


def test_the_next_pod_with_the_address_gets_no_packet(kubernetes: Cluster) -> None:
    """A policy closes the new pod. With the label of the old pod, it gets the packets."""
    with changes.connection(kubernetes) as running:
        node, old, name = running.node, running.server.record, f"next-{running.stream.port}"
        kubernetes.request("POST", PODS, pod_object("n2", name, "vault"))
        kubernetes.put_policy(name, {"podSelector": {"matchLabels": {"app": "vault"}}})
        node.exec(["ip", "netns", "add", name])
        sandbox = Sandbox(name, name, f"/run/netns/{name}", uid=f"uid-{name}")
        wanted = {**old.network.plugins[0], "runtimeConfig": {"ips": old.addresses}}
        space = Space(f"/proc/{node.holder.pid}/root{sandbox.netns}")

        def replace_pod() -> None:
            node.runtime().delete(old.network, old.sandbox, old.result)
            node.runtime().add(replace(old.network, plugins=(wanted,)), sandbox)

        with space.call(lambda: socket.socket(type=socket.SOCK_DGRAM)) as listening:
            listening.bind(("", running.stream.port))
            listening.setblocking(False)

            running.stream.lateness_s(replace_pod, LEASE_S)

            assert list(waiting(listening)) == []
            kubernetes.request("PUT", f"{PODS}/{name}", pod_object("n2", name, "db"))
            wait_until(lambda: arrives(running.stream, listening))


def arrives(stream: Stream, listening: socket.socket) -> bool:
    stream.send(0)
    return bool(list(waiting(listening)))
