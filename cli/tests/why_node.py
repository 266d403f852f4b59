"""A fake node with two pods, for the tests of `weave why`."""

from __future__ import annotations

from types import SimpleNamespace

import grpc
import pytest

from weave.gossip.v1 import gossip_pb2
from weave.router.v1 import router_pb2 as pb
from weave.types.v1 import types_pb2
from weave_cli.diagnosis.why import far
from weave_client.testing.answers import N2, key
from weave_client.testing.node import FakeNode

GATEWAY_MAC = "0e:ee:ee:ee:ee:01"
WEB, DB, REMOTE, OF_N3 = "10.32.0.2", "10.32.0.3", "10.40.0.9", "10.44.0.9"
SERVICE = "10.96.0.10"
Listener = pb.InspectResponse.Listener


def item(name: str, address: str) -> pb.ListAttachmentsResponse.Item:
    return pb.ListAttachmentsResponse.Item(
        attachment=pb.Attachment(
            key=key(name),
            addresses=[f"{address}/32"],
            workload=types_pb2.Workload(namespace="shop", name=name),
        ),
        state=pb.ATTACHMENT_STATE_ACTIVE,
        host_interface=f"veth-{name}",
        sandbox_exists=True,
    )


def view(
    leads_to: str, *listeners: Listener, chains: list[str] | None = None
) -> pb.InspectResponse:
    hop = pb.InspectResponse.Hop
    first = hop(interface="eth0", gateway="169.254.1.1", mac=GATEWAY_MAC)
    return pb.InspectResponse(
        first=first, second=hop(interface=leads_to), listeners=listeners, chains=chains
    )


@pytest.fixture
def pods(node: FakeNode) -> FakeNode:
    """Two pods on this node, n1. Packets leave them by the tunnel. Nothing can connect to them."""
    own = item("weave:expose", "10.32.0.1")
    own.attachment.mac = GATEWAY_MAC
    items = [own, item("web", WEB), item("db", DB)]
    node.answers["router", "ListAttachments"] = pb.ListAttachmentsResponse(items=items)
    node.answers["router", "Check"] = pb.CheckResponse()
    node.answers["router", "Inspect"] = view("vxlan-6784")
    node.fail("router", "TraceConnection", grpc.StatusCode.UNAVAILABLE, "no pod of its own")
    return node


def answer_of_n2(pods: FakeNode, monkeypatch: pytest.MonkeyPatch, payload: bytes) -> None:
    """Makes n2 answer with this message. The question has the id 0."""
    monkeypatch.setattr(far, "os", SimpleNamespace(urandom=bytes))
    pods.answers["gossip", "Send"] = gossip_pb2.SendResponse()
    pods.answers["gossip", "Receive"] = [gossip_pb2.ReceiveResponse(source=N2, payload=payload)]
