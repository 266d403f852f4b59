"""Egress addresses over each kind of path, and together with policies and the fast path."""

from __future__ import annotations

import contextlib
import socket
from pathlib import Path

import pytest

from tests.lab.egress import egress_lab
from tests.lab.egress.egress_lab import (
    EGRESS,
    FIRST,
    PORT,
    RANGES,
    SERVER,
    ask,
    both,
    exchanges_large,
    hold,
    seen_as,
    socket_in,
    status,
    wait_for,
    wait_for_gateways,
)
from tests.lab.encryption import encrypted_lab
from tests.lab.encryption.encrypted_lab import wire
from tests.lab.kubernetes import cluster_with_npc
from tests.lab.spaces import connected, exchange, host
from tests.waiting import wait_until
from weave.router.v1 import router_pb2
from weave_lab import Lab, LabSpec

pytestmark = pytest.mark.lab

PROGRAMS = Path(__file__).parents[3] / "services/router/bpf/build/flow_cache.o"
VARIABLES = {"WEAVE_EGRESS": EGRESS, "IPALLOC_RANGE": RANGES}
# Packets between pods and the server may cross the underlay only inside a tunnel.
STRICT_UNDERLAY = f"""table bridge strict {{ chain c {{ type filter hook forward priority -1;
    ip saddr {SERVER[0]} drop; ip daddr {SERVER[0]} drop; }}; }}"""


@contextlib.contextmanager
def plain(name, nodes, **variables):
    with Lab.create(LabSpec(name, nodes, RANGES, VARIABLES | variables)) as lab:
        egress_lab.make_strict(lab)
        lab.start()
        yield lab


def check_traffic(lab, timeout_s=0.9):
    """A new pod of n1 leaves through n2, with its first packet and with large ones."""
    with egress_lab.outside(lab) as capture:
        hold(lab.node("n2"), FIRST)
        wait_for_gateways(lab.node("n1"), ["n2", "n2"], 20 * timeout_s)
        pod = lab.node("n1").add_pod("pay-0")

        first = (seen_as(pod, each, socket.SOCK_DGRAM, timeout_s=timeout_s) for each in SERVER)
        assert tuple(first) == FIRST
        assert all(exchanges_large(pod, each, 10 * timeout_s) for each in SERVER)
        assert capture.take() == set(FIRST)


def test_pod_leaves_through_a_gateway_with_a_direct_path():
    with plain("t-egress-direct", 2, WEAVE_DIRECT="1") as lab:
        encrypted_lab.wait(lab, egress_lab.has_only(router_pb2.PATH_KIND_DIRECT))
        wire(lab).run("nft", STRICT_UNDERLAY)

        check_traffic(lab)


def test_pod_leaves_through_a_gateway_behind_a_relay():
    with plain("t-egress-relay", 3) as lab:
        lab.cut("n1", "n2")
        for node in lab.nodes()[:2]:
            wait_until(lambda at=node: "relay" in at.exec(["weave", "status", "paths"]).stdout)

        check_traffic(lab)

        assert [each.via.nickname for each in status(lab.node("n1")).egress[0].gateways] == [
            "n3"
        ] * 2


@pytest.mark.timeout(300)
def test_only_gateway_is_used_before_its_flapping_tunnel_is_trusted():
    """Each outage doubles the answers that the path needs. The mesh stays connected."""
    no_tunnel = """table bridge outage { chain c { type filter hook forward priority -1;
        udp dport { 6783, 6784 } drop; }; }"""
    # These errors answer the probes of a pod, which would bring the path up without the wait.
    no_errors = """table inet quiet { chain c { type filter hook output priority -1;
        icmp type time-exceeded drop; icmpv6 type time-exceeded drop; }; }"""
    with plain("t-egress-flaps", 2) as lab, egress_lab.outside(lab):
        n1 = lab.node("n1")
        host(lab.node("n2")).run("nft", no_errors)
        hold(lab.node("n2"), FIRST)
        pod = n1.add_pod("pay-0")
        for _ in range(4):
            encrypted_lab.wait(lab, egress_lab.has_only(router_pb2.PATH_KIND_VXLAN))
            wait_for_gateways(n1, ["n2", "n2"])
            wire(lab).run("nft", no_tunnel)
            wait_until(lambda: "n2" not in egress_lab.gateways(n1))
            wire(lab).run("nft", "delete table bridge outage")

        wait_for(pod, FIRST)

        with encrypted_lab.router_of(n1) as router:
            [path] = router.GetStatus(router_pb2.GetStatusRequest(), timeout=30).paths
        assert path.state == router_pb2.PATH_STATE_FAILED


@pytest.mark.timeout(2 * encrypted_lab.PATIENCE_S)
def test_pod_leaves_through_an_encrypted_tunnel():
    """With the kernel's WireGuard if it has one, otherwise with sleeve."""
    secret = "the secret of a test with egress"
    with encrypted_lab.encrypted_lab(
        "t-egress-secret", secret, wiring=egress_lab.make_strict, variables=VARIABLES
    ) as lab:
        encrypted_lab.wait(lab, encrypted_lab.is_encrypted)
        only_encrypted = STRICT_UNDERLAY.replace("drop; }", "drop; udp dport 6784 drop; }")
        wire(lab).run("nft", only_encrypted)

        check_traffic(lab, timeout_s=10)


def test_fast_path_carries_packets_between_pods_but_none_to_a_gateway():
    with plain("t-egress-fast", 2, WEAVE_FAST_PATH="auto", WEAVE_PROGRAMS=str(PROGRAMS)) as lab:
        n1, n2 = lab.nodes()
        encrypted_lab.wait(lab, lambda found: not found.fast_path.reason)
        check_traffic(lab)
        pod, other = n1.pod("pay-0"), n2.add_pod("other")
        assert status(n1).fast_path.sent == status(n1).fast_path.learned == 0

        with connected(pod, other, other.address, 7000, 7000) as ends:
            wait_until(lambda: exchange(*ends) or status(n1).fast_path.sent)


def test_policies_apply_on_the_node_of_the_pod():
    """The gateway has an isolated pod, and its npc is down at the end."""
    closed = {"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}
    opened = {
        "podSelector": {"matchLabels": {"app": "pay"}},
        "policyTypes": ["Egress"],
        "egress": [{"to": [{"ipBlock": {"cidr": f"{SERVER[0]}/32"}}]}],
    }
    with cluster_with_npc("t-egress-npc", 2, VARIABLES) as cluster:
        n1, n2 = cluster.lab.nodes()
        with egress_lab.outside(cluster.lab) as capture:
            hold(n2, FIRST)
            wait_for_gateways(n1, ["n2", "n2"])
            cluster.add_pod("n2", "other", "other")
            pod = cluster.add_pod("n1", "pay-0", "pay")
            assert both(pod) == FIRST
            with socket_in(pod, SERVER[1]) as running:
                running.connect((SERVER[1], PORT))

                cluster.put_policy("opened", opened)
                cluster.put_policy("closed", closed)

                wait_for(pod, (FIRST[0], ""))
                wait_until(lambda: not ask(running))
            wait_for(n2.pod("other"), ("", ""))
            capture.take()
            n2.kill("npc")
            assert both(pod) == (FIRST[0], "")
            assert capture.take() == {FIRST[0]}
