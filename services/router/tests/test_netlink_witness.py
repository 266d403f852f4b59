"""pyroute2 decodes our netlink requests and finds the intended values (docs/adr/0005)."""

from __future__ import annotations

import socket
from typing import Any

import pytest
from pyroute2.netlink.diag import SS_CLOSE, SS_LISTEN, inet_diag_req
from pyroute2.netlink.nfnetlink.nfctsocket import NFCTAttrTuple, nfct_msg
from pyroute2.netlink.rtnl.fibmsg import fibmsg
from pyroute2.netlink.rtnl.ifaddrmsg import ifaddrmsg
from pyroute2.netlink.rtnl.ifinfmsg import ifinfmsg
from pyroute2.netlink.rtnl.ndmsg import ndmsg
from pyroute2.netlink.rtnl.rtmsg import rtmsg

from weave_model.prefix import Family, Prefix
from weave_netlink import conntrack, conntrack_search
from weave_netlink.wire import Request, frame, split_messages
from weave_router.core.changes.diff import Add
from weave_router.core.state import (
    Address,
    FdbEntry,
    KernelObject,
    Link,
    LinkKind,
    Neighbour,
    Route,
    RouteKind,
    Rule,
    Vxlan,
)
from weave_router.kernel.host.encode import requests
from weave_router.kernel.netlink import links, listeners

INDEX = 7
SEQUENCE = 1
PERMANENT = 0x80
RTNH_ONLINK = 4
UNREACHABLE = 7
IFF_UP = 1
# Subsystem 1, message 2.
CT_DELETE = 0x102


def read(request: Request, kind: type[Any]) -> Any:
    """The contents of our message according to the other library."""
    message = kind(frame(request, SEQUENCE, request.flags))
    message.decode()
    return message


def read_added(what: KernelObject, kind: type[Any]) -> Any:
    (request,) = requests(Add(what), lambda _: INDEX)
    return read(request, kind)


@pytest.mark.parametrize(
    ("destination", "gateway", "source"),
    [
        ("10.40.0.0/13", "10.99.0.2", "10.32.0.1"),
        ("fd00:32:0:2::/64", "fe80::2:2", "fd00:32:0:1::1"),
    ],
)
def test_add_encodes_a_route_into_the_tunnel(destination: str, gateway: str, source: str) -> None:
    prefix = Prefix.parse(destination)
    message = read_added(
        Route(
            prefix,
            link="vxlan-6784",
            gateway=Prefix.parse(gateway),
            onlink=True,
            source=Prefix.parse(source),
            mtu=1400,
        ),
        rtmsg,
    )

    assert message["dst_len"] == prefix.length
    assert message["proto"] == 84
    assert message["flags"] & RTNH_ONLINK
    assert message.get_attr("RTA_DST") == destination.partition("/")[0]
    assert message.get_attr("RTA_GATEWAY") == gateway
    assert message.get_attr("RTA_PREFSRC") == source
    assert message.get_attr("RTA_OIF") == INDEX
    assert message.get_attr("RTA_METRICS").get_attr("RTAX_MTU") == 1400


def test_add_encodes_an_unreachable_route() -> None:
    message = read_added(Route(Prefix.parse("10.32.0.0/12"), RouteKind.UNREACHABLE), rtmsg)

    assert message["type"] == UNREACHABLE
    assert message.get_attr("RTA_OIF") is None


def test_add_encodes_the_rule_for_our_own_table() -> None:
    universe = Prefix.parse("fd00:32::/48")
    message = read_added(Rule(1, 6784, universe), fibmsg)

    assert message["dst_len"] == 48
    assert message.get_attr("FRA_DST") == "fd00:32::"
    assert message.get_attr("FRA_PRIORITY") == 1
    assert message.get_attr("FRA_TABLE") == 6784
    assert message.get_attr("FRA_PROTOCOL") == 84


def test_add_encodes_a_guard_as_a_rule_of_the_kernel() -> None:
    """systemd-networkd would remove any other."""
    message = read_added(Rule(32765, 0, Prefix.parse("10.32.0.0/12"), goto=6_784_000), fibmsg)

    assert message["action"] == 2
    assert message.get_attr("FRA_GOTO") == 6_784_000
    assert message.get_attr("FRA_PROTOCOL") == 2


@pytest.mark.parametrize("address", ["10.99.0.2", "fe80::2:2"])
def test_set_neighbour_encodes_a_permanent_entry(address: str) -> None:
    message = read_added(Neighbour("vxlan-6784", Prefix.parse(address), b"\x02\0\0\0\0\x02"), ndmsg)

    assert message["ifindex"] == INDEX
    assert message["state"] == PERMANENT
    assert message.get_attr("NDA_DST") == address
    assert message.get_attr("NDA_LLADDR") == "02:00:00:00:00:02"


def test_set_fdb_encodes_a_tunnel_end() -> None:
    message = read_added(
        FdbEntry("vxlan-6784", b"\x02\0\0\0\0\x02", Prefix.parse("10.99.0.2")), ndmsg
    )

    assert message.get_attr("NDA_LLADDR") == "02:00:00:00:00:02"
    assert message.get_attr("NDA_DST") == "10.99.0.2"


@pytest.mark.parametrize("address", ["10.32.0.1/32", "fd00:32:0:1::1/128"])
def test_add_encodes_an_overlay_address(address: str) -> None:
    prefix = Prefix.parse(address)
    message = read_added(Address("weave", prefix), ifaddrmsg)

    assert (message["index"], message["prefixlen"]) == (INDEX, prefix.length)
    assert message.get_attr("IFA_ADDRESS") == address.partition("/")[0]


def test_create_encodes_the_tunnel_device() -> None:
    vxlan = Vxlan(vni=6784, port=6784, family=Family.IPV4, local=None)
    message = read(
        links.create(Link("vxlan-6784", LinkKind.VXLAN, b"\x02\0\0\0\0\x01", 1450, vxlan=vxlan)),
        ifinfmsg,
    )
    data = message.get_attr("IFLA_LINKINFO").get_attr("IFLA_INFO_DATA")

    assert message.get_attr("IFLA_IFNAME") == "vxlan-6784"
    assert message.get_attr("IFLA_MTU") == 1450
    assert message.get_attr("IFLA_ADDRESS") == "02:00:00:00:00:01"
    assert message.get_attr("IFLA_LINKINFO").get_attr("IFLA_INFO_KIND") == "vxlan"
    assert data.get_attr("IFLA_VXLAN_ID") == 6784
    assert data.get_attr("IFLA_VXLAN_PORT") == 6784
    assert data.get_attr("IFLA_VXLAN_LEARNING") == 0
    assert data.get_attr("IFLA_VXLAN_TTL") == 64


@pytest.mark.parametrize(
    ("family", "ends", "reply_ends"),
    [
        (socket.AF_INET, ("10.32.0.2", "192.0.2.1"), ("192.0.2.1", "10.99.0.1")),
        (socket.AF_INET6, ("fd00:32::2", "2001:db8::1"), ("2001:db8::1", "fd99::1")),
    ],
)
def test_remove_names_the_tracked_connection_that_was_read(
    family: int, ends: tuple[str, str], reply_ends: tuple[str, str]
) -> None:
    """Without the tuple, the kernel would remove all connections."""
    original = NFCTAttrTuple(family, *ends, proto=17, sport=5000, dport=53)
    reply = NFCTAttrTuple(family, *reply_ends, proto=17, sport=53, dport=1024)
    entry = nfct_msg.create_from(tuple_orig=original, tuple_reply=reply, zone=7, mark=9)
    entry["nfgen_family"] = family
    entry["attrs"].append(["CTA_ID", 0x01020304])
    entry.encode()

    (read_entry,) = split_messages(bytes(entry.data))
    tracked = conntrack.decode(read_entry.payload)

    assert tracked is not None
    assert tracked.original == (*(Prefix.parse(end).to_bytes() for end in ends), 17, 5000, 53)
    assert tracked.reply == (*(Prefix.parse(end).to_bytes() for end in reply_ends), 17, 53, 1024)
    assert conntrack_search.port_pattern([6783, 53]).search(read_entry.payload)
    assert not conntrack_search.port_pattern([6783, 1024]).search(read_entry.payload)
    assert {
        Prefix.parse(end).to_bytes() for end in (*ends, *reply_ends)
    } <= conntrack_search.mentioned(read_entry.payload)
    message = read(conntrack.remove(tracked, ""), nfct_msg)
    assert message["header"]["type"] == CT_DELETE
    assert message["nfgen_family"] == family
    assert NFCTAttrTuple.from_netlink(family, message.get_attr("CTA_TUPLE_ORIG")) == original
    assert message.get_attr("CTA_ZONE") == 7
    assert message.get_attr("CTA_ID") == 0x01020304


def test_decode_ignores_entries_without_addresses() -> None:
    entry = nfct_msg.create_from(mark=9)
    entry.encode()

    (message,) = split_messages(bytes(entry.data))

    assert conntrack.decode(message.payload) is None


@pytest.mark.parametrize(("protocol", "state"), [("TCP", SS_LISTEN), ("UDP", SS_CLOSE)])
def test_request_for_listeners(protocol: str, state: int) -> None:
    message = read(listeners.dump(protocol, Family.IPV6), inet_diag_req)

    assert message["sdiag_family"] == socket.AF_INET6
    assert message["sdiag_protocol"] == listeners.PROTOCOLS[protocol]
    assert message["idiag_states"] == 1 << state
