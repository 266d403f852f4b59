"""The rules of proto/README.md hold for all interfaces."""

from __future__ import annotations

from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

from google.protobuf.descriptor import Descriptor, FieldDescriptor, ServiceDescriptor
from google.protobuf.descriptor_pb2 import MethodOptions

from scripts.site.interfaces import descriptors

PROTOS = Path(__file__).parents[2] / "proto"
# Payloads and values belong to the callers of gossip. Only a producer reads its resume tokens.
OPAQUE = {"payload", "value", "resume_token", "object"}
# Numbers of fields in descriptor.proto: `service` of a file, and `method` of a service.
SERVICE, METHOD = 6, 2
# Each client with a certificate may make these calls from another machine (docs/adr/0023).
READ_ONLY = """
    weave.cni.v1.Cni: GetStatus
    weave.diagnosis.v1.Diagnosis: GetStatus GetSummary ListSummaries Verify
    weave.gossip.v1.Coordination: Get Watch
    weave.gossip.v1.Gossip: FindDeletedNodes GetStatus Receive WatchDocuments WatchPeers
    weave.gossip.v1.Secrets:
    weave.host.v1.Host: GetStatus
    weave.ipam.v1.Ipam: GetStatus List Lookup WatchRing
    weave.npc.v1.Npc: DryRun Explain GetStatus ListDrops ListFlows ReadRecord WatchDrops WatchFlows
    weave.router.v1.Router: Check GetStatus Inspect ListAttachments ListGroups ReadFirewall
"""


def services() -> Iterator[ServiceDescriptor]:
    for source in PROTOS.glob("weave/*/v1/*.proto"):
        module = import_module(f"weave.{source.parts[-3]}.v1.{source.stem}_pb2")
        yield from module.DESCRIPTOR.services_by_name.values()


def fields_of_rpcs() -> Iterator[FieldDescriptor]:
    """The fields of all messages that a client of an RPC sends or gets."""
    methods = [method for service in services() for method in service.methods]
    waiting: list[Descriptor] = [m for each in methods for m in (each.input_type, each.output_type)]
    seen: set[str] = set()
    while waiting:
        message = waiting.pop()
        if message.full_name in seen:
            continue
        seen.add(message.full_name)
        yield from message.fields
        waiting += [field.message_type for field in message.fields if field.message_type]


def test_clients_of_rpcs_read_text_and_not_bytes() -> None:
    fields = list(fields_of_rpcs())

    assert "weave.ipam.v1.OwnedBlock.prefix" in {field.full_name for field in fields}
    assert [
        field.full_name
        for field in fields
        if field.type == FieldDescriptor.TYPE_BYTES and field.name not in OPAQUE
    ] == []


def test_each_rpc_has_a_contract() -> None:
    rpcs, described = set(), set()
    for file in descriptors(PROTOS):
        comments = {tuple(p.path): p.leading_comments for p in file.source_code_info.location}
        for index, service in enumerate(file.service):
            for number, method in enumerate(service.method):
                name = f"{file.package}.{service.name}/{method.name}"
                rpcs.add(name)
                if comments.get((SERVICE, index, METHOD, number)):
                    described.add(name)

    assert len(rpcs) > 40
    assert sorted(rpcs - described) == []


def test_each_rpc_says_whether_it_changes_something() -> None:
    """Without the option, remote clients could not make a call that only reads."""
    silent = [
        method.full_name
        for service in services()
        for method in service.methods
        if not method.GetOptions().HasField("idempotency_level")
    ]

    assert silent == []


def test_read_only_calls_are_those_that_remote_clients_may_make() -> None:
    found = {
        service.full_name: sorted(
            method.name
            for method in service.methods
            if method.GetOptions().idempotency_level == MethodOptions.NO_SIDE_EFFECTS
        )
        for service in services()
    }

    expected = (line.split(":") for line in READ_ONLY.strip().splitlines())
    assert found == {name.strip(): methods.split() for name, methods in expected}
