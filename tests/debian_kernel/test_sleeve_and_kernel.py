"""A node with sleeve exchanges packets with one that has WireGuard in the kernel."""

from __future__ import annotations

import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.debian_kernel.encrypted_nodes import arrange, mtu, set_mode
from tests.debian_kernel.pings import pinging, reaches
from tests.debian_kernel.underlay import count, counted
from tests.kernel.cluster import Cluster, cluster
from tests.kernel.test_user_space_wireguard import IPV4_AND_ICMP_BYTES, transferred
from tests.sleeve.nodes import Carriers, encrypting_nodes
from weave_netlink import tun
from weave_router.core import naming
from weave_router.core.encryption import Mode
from weave_router.kernel.linux import LinuxKernel

pytestmark = [pytest.mark.kernel_wireguard, pytest.mark.timeout(600)]


@pytest.fixture(scope="module", params=[False, True], ids=["IPv4", "IPv6"])
def made(request: pytest.FixtureRequest) -> Iterator[tuple[Cluster, Carriers]]:
    """The underlay has either family."""
    with encrypting_nodes(underlay6=request.param, is_mixed=True) as (nodes, carriers):
        assert [arrange(node).is_process for node in nodes.nodes] == [True, False]
        with counted(nodes.switch):
            yield nodes, carriers


def test_connections_carry_all_data_in_both_directions(made: tuple[Cluster, Carriers]) -> None:
    nodes, _ = made
    a, b = nodes.nodes
    content = random.Random(1).randbytes(1 << 20)
    largest = str(mtu(a) - IPV4_AND_ICMP_BYTES)

    for near, far in ((a.pods[0], b.pods[0]), (b.pods[0], a.pods[0])):
        assert reaches(near, far.ip, "-s", largest, "-M", "do")
        assert transferred(near, far, far.ip, content)
        assert transferred(near, far, far.ip6, content)

    assert count(nodes.switch, "clear") == 0
    assert count(nodes.switch, "encrypted") > 0


def test_next_process_continues_the_session_with_the_kernel(made: tuple[Cluster, Carriers]) -> None:
    nodes, carriers = made
    a, b = nodes.nodes

    carriers.kill(a.number)
    with pinging(b.pods[0], a.pods[0], interval_s=0.2) as stop:
        carriers.start(a.number)
        assert reaches(a.pods[0], b.pods[0].ip)
        assert stop().lost == 0


def test_next_keys_keep_the_kind_of_device(made: tuple[Cluster, Carriers]) -> None:
    """The first node has a TUN device although its kernel has the module by now."""
    names = naming.wireguard(0), naming.wireguard(1)
    kinds = []
    for node in made[0].nodes:
        node.options(wireguards=names)
        kinds.append("tun" in node.netns.run("ip", "-d", "link", "show", names[1]).split())
        node.options(wireguards=names[:1])

    assert kinds == [True, False]


def test_kernel_takes_over_when_sleeve_is_not_configured_any_more() -> None:
    with cluster(1, pods=0) as nodes:
        (node,) = nodes.nodes
        node.netns.call(lambda: tun.create(naming.wireguard(0)))
        set_mode(node, Mode.ON)

        with pytest.raises(OSError, match="needed sleeve"):
            arrange(node)
        node.reconcile()

        assert arrange(node).key


def test_kernel_gets_the_port_of_a_removed_tun_device(tmp_path: Path) -> None:
    with cluster(1, pods=0, kernel=lambda _: LinuxKernel(sleeve_socket=tmp_path / "s")) as nodes:
        (node,) = nodes.nodes
        node.netns.call(lambda: tun.create(naming.wireguard(0)))
        set_mode(node, Mode.ON)
        with pytest.raises(OSError, match="waits for the process"):
            arrange(node)

        node.netns.run("ip", "link", "del", naming.wireguard(0))
        node.reconcile()

        assert arrange(node).key
