"""The end of a migration removes the datapath and the SAs of fastdp, and closes IPIP."""

from __future__ import annotations

import socket
import struct
from pathlib import Path

import pytest

from tests.kernel.namespaces import netns
from tests.migration.old_host import OldHost
from weave_netlink import generic, wire
from weave_netlink.socket import NetlinkSocket

pytestmark = pytest.mark.kernel_wireguard

HERE, PEER = "192.0.2.1", "192.0.2.2"
KEY = f"mode transport aead 'rfc4106(gcm(aes))' 0x{'11' * 36} 128"


def add_datapath() -> None:
    """With a veth and a VXLAN port (linux/openvswitch.h)."""
    with NetlinkSocket(generic.NETLINK_GENERIC) as kernel:

        def new(kind: str, index: int, attributes: bytes) -> None:
            body = struct.pack("i", index) + attributes
            kernel.execute_all([generic.request(generic.family(kernel, kind), 1, 2, body, kind)])

        new("ovs_datapath", 0, wire.text(1, "datapath") + wire.u32(2, 0))
        index, upcall = socket.if_nametoindex("datapath"), wire.u32(5, 0)
        new("ovs_vport", index, wire.u32(2, 1) + wire.text(3, "vethwe-datapath") + upcall)
        port = wire.nested(4, wire.u16(1, 6784))
        new("ovs_vport", index, wire.u32(2, 4) + wire.text(3, "vxlan-6784") + upcall + port)


def test_removal_takes_the_datapath_and_only_its_ipsec_state(tmp_path: Path) -> None:
    with netns("fastdp") as host:
        old = OldHost(host, "weave", tmp_path)
        old.sh("modprobe -a openvswitch vport-vxlan")
        old.sh(f"ip xfrm state add src {HERE} dst {PEER} proto esp spi 300 {KEY} reqid 1")
        old.sh(f"ip xfrm state add src {HERE} dst 192.0.2.9 proto esp spi 301 {KEY}")
        before = old.state()
        old.sh(f"""
            ip link add weave up type bridge
            ip link add vethwe-bridge master weave type veth peer name vethwe-datapath
            ip xfrm state add src {HERE} dst {PEER} proto esp spi 302 {KEY}
            ip xfrm state add src {PEER} dst {HERE} proto esp spi 303 {KEY}
            ip xfrm policy add src {HERE} dst {PEER} proto udp dir out mark 0x20000 mask 0x20000 \
                tmpl src {HERE} dst {PEER} proto esp spi 302
        """)
        host.call(add_datapath)
        assert "vxlan-6784" in old.state()

        assert old.remove() == ""
        assert old.state() == before


def test_removal_closes_the_tunnel_of_calico_with_ipip(tmp_path: Path) -> None:
    with netns("ipip") as host:
        old = OldHost(host, "calico", tmp_path)
        old.sh(f"modprobe ipip; ip link add eth0 up type bridge; ip address add {HERE}/24 dev eth0")
        before = old.state()
        old.install("iptables", "--mode=IPIP")
        assert "dev tunl0 proto bird" in old.sh("ip route")

        assert old.remove() == ""

        assert old.state() == before
        assert old.sh("ip -brief address show tunl0").split()[1:] == ["DOWN"]
