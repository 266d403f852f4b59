"""The counters of `make e2e` see each way on which a packet for a pod can leave a node."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.k8s.clear_packets import counting
from tests.kernel import packets
from tests.kernel.namespaces import Netns, join, netns
from tests.waiting import wait_until
from weave_router.core.rules.spare_port import TRIAL_MARK

pytestmark = pytest.mark.kernel

NODE, OTHER, GATEWAY = "10.98.0.1", "10.98.0.2", "10.98.0.254"
ROUTED_POD, UNROUTED_POD, FAR_NODE = "10.40.0.1", "10.44.0.1", "192.0.2.1"
VXLAN, WIREGUARD = packets.vxlan(bytes(60)), b"\4\0\0\0" + bytes(28)
KINDS = "encrypted", "unencrypted", "to_gateway"


@pytest.fixture(scope="module")
def hosts() -> Iterator[tuple[Netns, Netns]]:
    """The host with the bridge, and one of two nodes, as in tests/k8s/cluster.py."""
    with netns("host") as host, netns("node") as node, netns("other") as other:
        host.run("ip", "link", "add", "wk0", "up", "type", "bridge")
        host.run("ip", "addr", "add", f"{GATEWAY}/24", "dev", "wk0")
        for each, port, address in ((node, "wku1", NODE), (other, "wku2", OTHER)):
            join(host, each, port, "eth0")
            host.run("ip", "link", "set", port, "master", "wk0")
            each.run("ip", "addr", "add", f"{address}/24", "dev", "eth0")
        node.run("ip", "route", "add", "default", "via", GATEWAY)
        node.run("ip", "route", "add", ROUTED_POD, "via", OTHER)
        wait_until(lambda: node.ping(OTHER) and node.ping(GATEWAY))
        yield host, node


@pytest.mark.parametrize(
    ("destination", "port", "payload", "kind"),
    [
        (OTHER, 6784, VXLAN, "unencrypted"),
        (OTHER, 6783, VXLAN, "unencrypted"),
        (ROUTED_POD, 80, b"secret", "unencrypted"),
        (UNROUTED_POD, 80, b"secret", "to_gateway"),
        (FAR_NODE, 6784, VXLAN, "to_gateway"),
        (OTHER, 6785, WIREGUARD, "encrypted"),
        (OTHER, 6783, WIREGUARD, None),
        (OTHER, 6783, TRIAL_MARK + bytes(11), None),
        (GATEWAY, 53, b"question", None),
    ],
    ids=lambda value: value[:4].hex() if isinstance(value, bytes) else None,
)
def test_packet_of_a_node_has_one_counter_or_none(
    hosts: tuple[Netns, Netns], destination: str, port: int, payload: bytes, kind: str | None
) -> None:
    host, node = hosts
    with counting(host.run) as passed:
        packets.send_datagram(node, destination, port, payload)
        # The answer shows that the earlier packet has passed the bridge.
        wait_until(lambda: node.ping(OTHER, count=1))

        assert {each: passed(each) for each in KINDS} == {k: int(k == kind) for k in KINDS}
