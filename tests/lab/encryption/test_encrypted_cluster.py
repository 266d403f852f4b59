"""A whole cluster encrypts packets of pods from its start, and no clear one passes the underlay.

If the kernel has no WireGuard, the nodes encrypt in user space. `make test-debian-cluster` runs
these tests on a kernel that has it.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import grpc
import pytest

from tests.debian_kernel.underlay import ALL_UDP, count, firewall, kinds
from tests.lab.encryption.encrypted_lab import (
    PATIENCE_S,
    encrypted_lab,
    is_encrypted,
    router_of,
    start,
    until,
    wait,
    wire,
)
from tests.lab.encryption.only_tcp import takes_tcp
from tests.lab.paths.blocked_ports import blocked, wait_for_port
from weave.router.v1 import documents_pb2, router_pb2
from weave_lab import Lab, Node
from weave_lab.pods import Pod
from weave_lab.traffic import flowing
from weave_router.core import naming
from weave_router.core.rules.closed_ports import SPARE_PORT, wireguard_port
from weave_runtime.tasks import retried

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(2 * PATIENCE_S)]

_INTERVAL_S, _LATE_S = 0.1, 30.0
SECRET, NEW_SECRET = "sphinx-of-black-quartz", "judge-my-vow-instead"
MODES = {
    "off": documents_pb2.ENCRYPTION_OFF,
    "permissive": documents_pb2.ENCRYPTION_PERMISSIVE,
    "on": documents_pb2.ENCRYPTION_ON,
}


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with encrypted_lab("t-wg", SECRET) as made:
        yield made


def change(lab: Lab, node: str, mode: str) -> None:
    """What `weave encryption set` does on a node. Returns when all nodes have changed."""
    with router_of(lab.node(node)) as router:
        router.SetEncryption(router_pb2.SetEncryptionRequest(mode=MODES[mode]))
    wait(lab, lambda status: status.encryption == MODES[mode])
    wait(lab, lambda status: is_encrypted(status) is (mode != "off"))


def rotate_keys(lab: Lab) -> None:
    """What `weave encryption rotate-keys` does. Returns when all nodes have new sessions."""
    wait(lab, lambda status: not status.changes_keys)
    with router_of(lab.node("n1")) as router:

        def refusal() -> str:
            """The documents that say that a former change has ended come a moment later."""
            try:
                router.RotateKeys(router_pb2.RotateKeysRequest())
            except grpc.RpcError as error:
                if "wait until it has" not in error.details():
                    raise
                return error.details()
            return ""

        before = router.GetStatus(router_pb2.GetStatusRequest()).key_round
        until(refusal)
    wait(lab, lambda status: status.key_round == before + 1 and is_encrypted(status))


def usual_port(node: Node) -> int:
    """That of the current WireGuard device."""
    with router_of(node) as router:
        return wireguard_port(router.GetStatus(router_pb2.GetStatusRequest()).key_round)


def is_lost(source: Pod, target: Pod) -> bool:
    """Is there no answer to a ping?"""
    return source.exec(["ping", "-n", "-c1", "-W1", target.address]).returncode != 0


@contextmanager
def no_packet_lost(lab: Lab) -> Iterator[None]:
    """The pods ping each other during the block."""
    here, there = (node.pod("a") for node in lab.nodes())
    with flowing([(here, there), (there, here)], _INTERVAL_S, _LATE_S) as stop:
        yield
        counts = stop()
    assert [each.lost for each in counts] == [0, 0], counts


@contextmanager
def no_clear_packet(lab: Lab) -> Iterator[None]:
    before = count(wire(lab), "clear")
    yield
    assert count(wire(lab), "clear") == before, kinds(wire(lab))


def test_pods_reach_each_other_and_no_unencrypted_packet_has_passed(lab: Lab) -> None:
    with no_packet_lost(lab):
        wait(lab, is_encrypted)

    assert count(wire(lab), "encrypted") > 0
    assert count(wire(lab), "clear") == 0, kinds(wire(lab))


def test_no_packet_is_lost_while_the_mode_of_a_running_cluster_changes(lab: Lab) -> None:
    with no_packet_lost(lab):
        for node, mode in (("n1", "off"), ("n2", "permissive"), ("n1", "on")):
            change(lab, node, mode)
            before = count(wire(lab), "clear")
            assert not is_lost(*(each.pod("a") for each in lab.nodes()))
            assert (count(wire(lab), "clear") > before) is (mode == "off"), mode


def test_no_packet_is_lost_while_the_keys_of_the_nodes_change(lab: Lab) -> None:
    with no_clear_packet(lab), no_packet_lost(lab):
        rotate_keys(lab)


def test_change_of_the_keys_leaves_no_problem(lab: Lab) -> None:
    """The process of the former device ends with it."""
    rotate_keys(lab)
    wait(lab, lambda status: not status.changes_keys)
    time.sleep(2 * retried.PATIENCE_S)

    for node in lab.nodes():
        assert "Problem" not in node.exec(["weave", "status"]).stdout


def test_no_unencrypted_packet_passes_when_the_device_vanishes(lab: Lab) -> None:
    """The router makes another device. Its key is new, so all nodes have to learn it."""
    n1, n2 = lab.nodes()
    with router_of(n1) as router:
        round_ = router.GetStatus(router_pb2.GetStatusRequest()).key_round

    with no_clear_packet(lab):
        assert n1.exec(["ip", "link", "del", naming.wireguard(round_)]).returncode == 0
        for source, target in ((n1, n2), (n2, n1)):
            until(partial(is_lost, source.pod("a"), target.pod("a")))


def test_packets_take_the_spare_port_when_a_firewall_blocks_the_others(lab: Lab) -> None:
    """They come back when the firewall opens, and none is lost on that way."""
    n1, n2 = lab.nodes()
    usual = usual_port(n1)
    wait_for_port(n1, n2, usual)

    with no_clear_packet(lab), blocked(lab, n1, n2) as open_again:
        wait_for_port(n1, n2, SPARE_PORT)
        with no_packet_lost(lab):
            open_again()
            wait_for_port(n1, n2, usual)


def test_packets_take_tcp_when_a_firewall_blocks_all_udp(lab: Lab) -> None:
    """They go on to the spare port when only that opens, and then to the usual one."""
    n1, n2 = lab.nodes()
    here, there = n1.pod("a"), n2.pod("a")
    wait(lab, lambda status: is_encrypted(status) and not takes_tcp(status))

    with no_clear_packet(lab), blocked(lab, n1, n2) as open_again:
        with firewall(wire(lab), ALL_UDP, name="all"):
            wait(lab, lambda status: is_encrypted(status) and takes_tcp(status))
            assert not is_lost(here, there)
            assert not is_lost(there, here)
            shown = lab.node("n1").exec(["weave", "status", "connections"]).stdout
            assert "established encrypted   tcp" in shown

        wait_for_port(n1, n2, SPARE_PORT)
        open_again()
        wait_for_port(n1, n2, usual_port(n1))


def test_no_packet_is_lost_while_a_router_is_killed(lab: Lab) -> None:
    with no_clear_packet(lab), no_packet_lost(lab):
        lab.node("n1").kill("router")
        start(lab.node("n1"))
        wait(lab, is_encrypted)


def test_rules_stay_when_the_router_starts_before_gossip(lab: Lab) -> None:
    """Some of them depend on the kind of the device, which is not read without gossip."""
    node = lab.node("n1")

    def nat_rules() -> str:
        return node.exec(["nft", "-s", "list", "chain", "inet", "weave", "last_nat"]).stdout

    before = nat_rules()
    node.kill("gossip")
    node.kill("router")
    node.launch("router")
    with router_of(node) as router:
        # It answers after a round.
        router.Expose(router_pb2.ExposeRequest(), wait_for_ready=True)
    after = nat_rules()
    start(node)
    wait(lab, is_encrypted)

    assert "goto masquerading" in before
    assert after == before


def test_no_packet_is_lost_while_the_secret_of_the_mesh_changes(lab: Lab) -> None:
    """New keys need new sessions. So both nodes must derive the same from the new secret."""
    new = {"WEAVE_PASSWORD": NEW_SECRET}
    both = new | {"WEAVE_PASSWORD_PREVIOUS": SECRET}
    with no_clear_packet(lab), no_packet_lost(lab):
        for name, environment in (("n1", both), ("n2", new)):
            node = lab.node(name)
            node.stop("gossip")
            start(node, environment=environment)
        wait(lab, is_encrypted)
        rotate_keys(lab)
