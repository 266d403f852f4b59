"""The router makes room in the conntrack table while pods use it."""

import contextlib
import socket

import pytest

from tests.kernel.namespaces import netns
from weave_model.prefix import Prefix
from weave_router.core.rules.census import Holder, Pods, Stage
from weave_router.kernel.host.connections import TrackedConnections

pytestmark = pytest.mark.kernel

TRACKING = "table inet t { chain c { type filter hook output priority 0; ct state new; }; }"


@pytest.mark.parametrize(
    ("family", "address"), [(socket.AF_INET, "127.0.0.1"), (socket.AF_INET6, "::1")]
)
def test_entry_stays_if_a_packet_uses_it_after_the_table_was_read(family, address, monkeypatch):
    pod = Prefix.parse(address)
    pods, idle = Pods(frozenset(), (pod,)), (Holder(pod.to_bytes(), True), Stage.UNANSWERED)
    with (
        netns("crowded") as node,
        node.call(lambda: socket.socket(family, socket.SOCK_DGRAM)) as client,
        contextlib.closing(node.call(lambda: TrackedConnections(list))) as tracking,
    ):
        node.run("nft", TRACKING)
        for port in (53, 54):
            client.sendto(b"?", (address, port))
        node.run("conntrack", "--update", "--src", address, "--timeout", "20")
        listed = list(tracking._datagrams())
        monkeypatch.setattr(tracking, "_datagrams", lambda: listed)
        client.sendto(b"?", (address, 53))

        removed = node.call(lambda: tracking.remove_excess(pods, {idle: 2}))

        assert removed == {Stage.UNANSWERED: 1}
        assert "dport=53 " in node.run("conntrack", "--dump", "--src", address)
