"""Pods start on a kernel without the modules of iptables and of bandwidth limits, such as that of
RHEL's cloud images."""

import contextlib
import os
import shutil
from pathlib import Path

import pytest

from tests.debian_kernel.test_missing_modules import without
from tests.kernel.namespaces import Netns
from tests.lab.encryption.encrypted_lab import start
from tests.lab.host_ports.test_host_ports import PORTS, addresses, own_rules, seen_as
from tests.lab.pods import test_bandwidth as bandwidth
from tests.lab.pods.test_chained_plugins import REFERENCE_DIR
from tests.waiting import wait_until
from weave_cni_shim.core.conflist import render
from weave_lab import Lab, LabSpec
from weave_lab.cni import CniError

pytestmark = [pytest.mark.kernel_wireguard, pytest.mark.timeout(900)]

LIMIT_S = 120


@pytest.fixture(scope="module")
def lab():
    found = Path("/lib/modules", os.uname().release).glob("kernel/net/netfilter/xt_*.ko")
    chain = {"WEAVE_CHAIN": "portmap,bandwidth"}
    with (
        without("nft_compat", "ifb", "sch_tbf", *(each.stem for each in found)),
        Lab.create(LabSpec("t-modules", 1, "10.32.0.0/12,fd00:32::/48", chain)) as made,
    ):
        layout = made.node("n1").layout
        shutil.copy(REFERENCE_DIR / "portmap", layout.bin_dir)
        # The node had another kernel before its last boot.
        (layout.conf_dir / "10-weave.conflist").write_text(render(mtu=0, chain=["portmap"]))
        start(made.node("n1"))
        yield made


@contextlib.contextmanager
def published(node):
    pod = node.add_pod("published", ports=PORTS)
    try:
        yield Netns(f"../../proc/{node.holder.pid}/root{pod.record.sandbox.netns}")
    finally:
        node.delete_pod("published")


def routes(node):
    """Those to pods, without the pods with which the router tests the node."""
    return {line for line in node.exec(["ip", "route"]).stdout.splitlines() if "probe" not in line}


def test_host_port_answers_and_ends_with_its_pod(lab):
    node = lab.node("n1")
    host, client = Netns(node.layout.netns), Netns(lab.layout.wire_netns)
    assert node.exec(["iptables", "-t", "nat", "-S"]).returncode == 0

    with published(node) as server:
        for source in (client, host, server):
            wait_until(
                lambda s=source: all(seen_as(s, server, a) for a in addresses(node)), LIMIT_S
            )
        wait_until(lambda: seen_as(host, server, "127.0.0.1", 5454), LIMIT_S)
        assert not seen_as(client, server, node.address, 5454)

    wait_until(lambda: "published" not in own_rules(node), LIMIT_S)
    wait_until(lambda: "5353" not in node.exec(["nft", "list", "ruleset"]).stdout, LIMIT_S)


@pytest.mark.parametrize("key", ["ingressRate", "egressRate"])
def test_only_a_pod_with_a_limit_fails_and_its_error_names_the_module(lab, key):
    node = lab.node("n1")
    before = routes(node)

    with pytest.raises(CniError, match=r"bandwidth: module ifb: .* load this module"):
        bandwidth.add(node, node.network().with_capability("bandwidth", {key: 10**6}))

    assert routes(node) == before
    with bandwidth.pod(node, {}):
        assert routes(node) > before
