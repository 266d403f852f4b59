"""`weave verify`: what counts as a difference. tests/lab has changes in a real kernel."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace

import grpc
import pytest

from cli.tests.command import Weave
from weave.ipam.v1 import ipam_pb2
from weave.router.v1 import router_pb2
from weave.types.v1 import types_pb2
from weave_cli.diagnosis.verify import command, kernel_reader
from weave_cli.diagnosis.verify.beliefs import Beliefs
from weave_cli.diagnosis.verify.firewall import _policies, ranges
from weave_cli.diagnosis.verify.seen import Element, Hop, Seen, Table
from weave_cli.diagnosis.verify.ways import probe
from weave_cli.sources.answers import ask
from weave_client import Node
from weave_client.testing.answers import N2, key
from weave_client.testing.node import FakeNode
from weave_model.prefix import Family, Prefix
from weave_netlink.nftables import Messages, element
from weave_netlink.wire import frame

POD, MAC, DEVICE = Prefix.parse("10.32.0.2"), "0a:20:0a:20:00:02", "vethweplweb"
OVERLAY, END = Prefix.parse("10.32.0.1"), Prefix.parse("10.99.0.2")
BLOCK = Prefix.parse("10.40.0.0/14")
HEALTHY = Seen(
    devices={DEVICE: True, "vxlan-6784": True},
    addresses=frozenset({OVERLAY}),
    neighbours={(DEVICE, POD): MAC},
    hops={POD: Hop(DEVICE), probe(BLOCK): Hop("vxlan-6784", END)},
)
SUMMARY = "no difference: 1 interface of pods, 1 other node"

POD_TEXT = "10.32.0.2"
Look = Callable[..., None]


def firewall(**changed: list[bytes]) -> router_pb2.ReadFirewallResponse:
    """The table of the node, as its kernel would list it."""
    table = Messages("weave")
    binding = DEVICE.encode().ljust(16, b"\0") + bytes.fromhex(MAC.replace(":", "")) + bytes(2)
    elements = {
        "bindings4": [element(binding + POD.to_bytes())],
        "peers4": [element(END.to_bytes())],
        "local4": edges("10.32.0.0", "10.40.0.0"),
        "remote4": edges("10.40.0.0", "10.48.0.0"),
    }
    requests = [
        table.chain("guard"),
        table.rule("guard", b""),
    ]
    for name, had in (elements | changed).items():
        requests += table.add_elements(name, had)
    return router_pb2.ReadFirewallResponse(payload=b"".join(frame(r, 0, 0) for r in requests))


def edges(start: str, end: str) -> list[bytes]:
    """A range of addresses."""
    keys = [Prefix.parse(text).to_bytes() for text in (start, end)]
    return [element(keys[0]), element(keys[1], ends_interval=True)]


@pytest.fixture
def look(node: FakeNode, monkeypatch: pytest.MonkeyPatch) -> Look:
    """Sets what the kernel says at the next looks. There are one pod and one other node."""
    workload = types_pb2.Workload(namespace="shop", name="web")
    attachment = router_pb2.Attachment(
        key=key("web"), addresses=[str(POD)], mac=MAC, workload=workload
    )
    node.answers["router", "ListAttachments"] = router_pb2.ListAttachmentsResponse(
        items=[
            router_pb2.ListAttachmentsResponse.Item(
                attachment=attachment,
                state=router_pb2.ATTACHMENT_STATE_ACTIVE,
                host_interface=DEVICE,
            )
        ]
    )
    allocation = ipam_pb2.Allocation(key=key("web"), addresses=[str(POD)], workload=workload)
    node.answers["ipam", "List"] = ipam_pb2.ListResponse(allocations=[allocation])
    node.answers["router", "ReadFirewall"] = firewall()
    del node.answers["router", "GetStatus"].paths[1:]
    path = node.answers["router", "GetStatus"].paths[0]
    path.transport, path.vtep = router_pb2.TRANSPORT_VXLAN, "10.99.0.2"
    path.device = path.tunnel_device = "vxlan-6784"
    peers = node.answers["gossip", "GetStatus"].peers
    next(peer for peer in peers if peer.name == N2).underlay_addresses.append("10.99.0.2")
    monkeypatch.setattr(command, "_PAUSE_S", 0)

    def set_looks(*seen: Seen) -> None:
        looks = iter(seen)
        monkeypatch.setattr(kernel_reader, "look", lambda *_: next(looks))

    return set_looks


def test_verify_reads_the_tables_through_the_router(weave: Weave, look: Look) -> None:
    look(HEALTHY)

    assert weave("verify").out == f"{SUMMARY}\n"


@pytest.mark.parametrize(
    ("end", "rest"),
    [("10.32.0.0/32", []), ("10.47.255.255/32", []), ("10.47.255.254/31", ["10.47.255.254/32"])],
)
def test_verify_needs_no_way_to_an_end_of_the_range(node, end, rest):
    ring = node.answers["ipam", "GetStatus"].families[0].ring
    del ring.blocks[:]
    for prefix in (end, "10.32.0.4/32"):
        ring.blocks.add(prefix=prefix, owner=N2)
    node.answers["router", "GetStatus"].paths[0].transport = router_pb2.TRANSPORT_VXLAN

    with Node(node.run_dir) as client:
        peer = next(Beliefs(ask(client, "gossip", "ipam", "router"), (), ()).peers())

    assert [*map(str, peer.blocks)] == ["10.32.0.4/32", *rest]


def test_verify_ignores_changes_in_progress(weave: Weave, look: Look) -> None:
    look(replace(HEALTHY, devices={DEVICE: False}), HEALTHY)

    done = weave("verify")

    assert done.out.startswith(SUMMARY)
    assert done.status == 0


@pytest.mark.parametrize(
    ("seen", "difference"),
    [
        (replace(HEALTHY, addresses=frozenset()), "this node has lost its overlay address"),
        (replace(HEALTHY, devices={}), f"the device {DEVICE} of shop/web (10.32.0.2) does not"),
        (
            replace(HEALTHY, hops={**HEALTHY.hops, POD: Hop("eth0")}),
            f"packets to shop/web (10.32.0.2) leave through eth0, not {DEVICE}",
        ),
        (
            replace(HEALTHY, neighbours={}),
            f"packets to shop/web (10.32.0.2) go nowhere, but the pod has {MAC}",
        ),
        (
            replace(HEALTHY, hops={**HEALTHY.hops, probe(BLOCK): Hop("tun0")}),
            f"packets to {BLOCK}, a block of n2, leave through tun0, but the path to n2 leads to",
        ),
    ],
)
def test_verify_prints_a_difference(weave: Weave, look: Look, seen: Seen, difference: str) -> None:
    look(seen, seen)

    done = weave("verify")

    assert done.out.startswith(difference)
    assert done.status == 1


def test_verify_finds_a_missing_table(weave: Weave, look: Look, node: FakeNode) -> None:
    look(HEALTHY, HEALTHY)
    node.answers["router", "ReadFirewall"] = router_pb2.ReadFirewallResponse()

    assert weave("verify").out == "the table inet weave does not exist\n"


def test_verify_finds_what_the_table_lacks(weave: Weave, look: Look, node: FakeNode) -> None:
    look(HEALTHY, HEALTHY)
    node.answers["router", "ReadFirewall"] = firewall(bindings4=[], peers4=[])

    assert weave("verify").out.splitlines() == [
        f"the firewall drops packets from shop/web ({POD_TEXT}) as forged",
        "the firewall refuses the tunnel of n2 (10.99.0.2)",
    ]


def test_verify_finds_an_allocation_without_interface(
    weave: Weave, look: Look, node: FakeNode
) -> None:
    look(HEALTHY, HEALTHY)
    node.answers["ipam", "List"].allocations.add(key=key("old"), addresses=["10.32.0.9/32"])

    done = weave("verify")

    assert done.out.startswith("no interface has the address 10.32.0.9, which ipam has allocated")
    assert done.status == 1


def test_verify_ignores_addresses_of_other_plugins(
    weave: Weave, look: Look, node: FakeNode
) -> None:
    """A bridge whose IPAM plugin is weave-ipam. The router does not know its interfaces."""
    look(HEALTHY)
    other = types_pb2.AttachmentKey(network="lan", container_id="c1", interface="eth0")
    node.answers["ipam", "List"].allocations.add(key=other, addresses=["10.32.0.9/32"])

    assert weave("verify").status == 0


@pytest.mark.parametrize(("service", "rpc"), [("ipam", "GetStatus"), ("router", "ReadFirewall")])
def test_verify_needs_all_answers(
    weave: Weave, look: Look, node: FakeNode, service: str, rpc: str
) -> None:
    look(HEALTHY)
    node.fail(service, rpc, grpc.StatusCode.FAILED_PRECONDITION, "it is ill")

    done = weave("verify")

    assert f"{service}: it is ill" in done.err
    assert done.status == 2


def test_ranges_of_a_set_with_adjacent_blocks() -> None:
    ends = [("0.0.0.0", True), ("10.0.0.0", False), ("10.1.0.0", True), ("10.1.0.0", False)]
    last = ("255.0.0.0", False)
    elements = [
        Element(Prefix.parse(address).to_bytes(), is_end=is_end)
        for address, is_end in (last, *ends, ("10.2.0.0", True))
    ]

    assert ranges(elements, Family.IPV4) == [
        Prefix.parse("10.0.0.0/15"),
        Prefix.parse("255.0.0.0/8"),
    ]


def test_pod_that_the_table_of_policies_lacks_is_a_difference():
    workload = SimpleNamespace(attachment=SimpleNamespace(workload=SimpleNamespace(name="web")))
    pod = SimpleNamespace(item=workload, addresses=[Prefix.parse("10.32.0.2")], at=str)
    sets = {"from4": [], "to4": [Element(pod.addresses[0].to_bytes(), "to-web")]}

    found = list(_policies([pod], Table({"to-web": 1}, sets=sets)))

    assert found == ["no network policies apply to packets from 10.32.0.2/32"]
