"""Health and reflection of each service, for a gRPC client without its interface files."""

from __future__ import annotations

import json
from datetime import datetime
from typing import Any

import grpc
import pytest
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.json_format import MessageToJson
from google.protobuf.message_factory import GetMessageClass
from grpc_health.v1 import health_pb2
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (
    ProtoReflectionDescriptorDatabase,
)

from weave_lab import Node
from weave_lab.services import SERVICES, Service
from weave_model.prefix import Prefix, coalesce

pytestmark = pytest.mark.lab

COMMON = {"grpc.health.v1.Health", "grpc.reflection.v1alpha.ServerReflection"}
OFFERED = {
    "gossip": {"weave.gossip.v1.Gossip", "weave.gossip.v1.Coordination"},
    "ipam": {"weave.ipam.v1.Ipam"},
    "router": {"weave.router.v1.Router"},
    "cni-shim": {"weave.cni.v1.Cni"},
}


@pytest.mark.parametrize("service", SERVICES, ids=lambda service: service.name)
def test_service_supports_grpc_reflection_and_health(n1: Node, service: Service) -> None:
    path = n1.layout.run_dir / service.folder / "api.sock"
    with grpc.insecure_channel(f"unix://{path}") as channel:
        listed = set(ProtoReflectionDescriptorDatabase(channel).get_services())
        check: Any = channel.unary_unary(
            "/grpc.health.v1.Health/Check",
            request_serializer=health_pb2.HealthCheckRequest.SerializeToString,
            response_deserializer=health_pb2.HealthCheckResponse.FromString,
        )
        statuses = {
            name: check(health_pb2.HealthCheckRequest(service=name), timeout=5).status
            for name in ("", *OFFERED[service.name])
        }

    assert listed == COMMON | OFFERED[service.name]
    assert set(statuses.values()) == {health_pb2.HealthCheckResponse.SERVING}


def as_json(node: Node, folder: str, service: str, method: str) -> Any:
    """The answer to an empty request, as grpcurl prints it. Only the service describes it."""
    with grpc.insecure_channel(f"unix://{node.layout.run_dir / folder / 'api.sock'}") as channel:
        pool = DescriptorPool(ProtoReflectionDescriptorDatabase(channel))
        described = pool.FindServiceByName(service).FindMethodByName(method)
        call: Any = channel.unary_unary(
            f"/{service}/{method}",
            request_serializer=GetMessageClass(described.input_type).SerializeToString,
            response_deserializer=GetMessageClass(described.output_type).FromString,
        )
        answer = call(GetMessageClass(described.input_type)(), timeout=10)
    return json.loads(MessageToJson(answer))


def test_a_client_without_interface_files_reads_addresses_as_text(n1: Node) -> None:
    pod = n1.add_pod("readable")
    mac = json.loads(pod.exec(["ip", "-j", "link", "show", "eth0"]).stdout)[0]["address"]

    allocations = as_json(n1, "ipam", "weave.ipam.v1.Ipam", "List")["allocations"]
    attachments = as_json(n1, "router", "weave.router.v1.Router", "ListAttachments")["items"]
    ring = as_json(n1, "ipam", "weave.ipam.v1.Ipam", "GetStatus")["families"][0]["ring"]
    peers = as_json(n1, "gossip", "weave.gossip.v1.Gossip", "GetStatus")["peers"]

    assert [f"{pod.address}/32"] in [each["addresses"] for each in allocations]
    assert ([f"{pod.address}/32"], mac) in [
        (each["attachment"]["addresses"], each["attachment"]["mac"]) for each in attachments
    ]
    assert datetime.fromisoformat(allocations[0]["since"]).timestamp() == int(
        allocations[0]["sinceUnixS"]
    )
    blocks = [Prefix.parse(block["prefix"]) for block in ring["blocks"]]
    assert [str(each) for each in coalesce(blocks)] == [ring["universe"]] == ["10.32.0.0/12"]
    assert n1.address in [peer["underlayAddresses"][0] for peer in peers]


def test_reflection_has_the_comments(n1):
    with grpc.insecure_channel(f"unix://{n1.layout.run_dir}/router/api.sock") as channel:
        database = ProtoReflectionDescriptorDatabase(channel)
        file = database.FindFileContainingSymbol("weave.router.v1.Router.Prepare")

    comments = {tuple(each.path): each.leading_comments for each in file.source_code_info.location}
    # The first method of the first service.
    assert "First half of an attach" in comments[6, 0, 2, 0]
