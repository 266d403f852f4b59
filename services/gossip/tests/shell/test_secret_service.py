"""The router gets a value of each secret, and the interface is not shown to others."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

from services.gossip.tests.shell.calls import Nodes
from services.gossip.tests.shell.cluster import PATIENCE_S, Node
from weave.gossip.v1 import secrets_pb2, secrets_pb2_grpc
from weave_gossip.network.link.secret import derive_key

OLD, NEW = "an old secret, long enough", "a new secret, long enough"


async def secrets_of(node: Node) -> list[tuple[str, bytes]]:
    stub: Any = secrets_pb2_grpc.SecretsStub(node.channel)
    stream = stub.WatchSecrets(secrets_pb2.WatchSecretsRequest())
    async with asyncio.timeout(PATIENCE_S):
        events = [await anext(aiter(stream)) for _ in range(3)]
    stream.cancel()
    kinds = [event.WhichOneof("event") for event in events]
    assert kinds == ["snapshot_start", "secrets", "synced"]
    return [(each.id, each.value) for each in events[1].secrets.secrets]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, []),
        ({"password": NEW, "password_previous": OLD}, [NEW, OLD]),
        ({"password": NEW, "password_optional": True}, []),
    ],
    ids=["none", "two", "optional"],
)
async def test_router_gets_a_value_of_each_secret(
    nodes: Nodes, options: dict[str, Any], expected: list[str]
) -> None:
    (node,) = nodes(1)
    await node.start(**options)

    found = await secrets_of(node)

    made = [derive_key(secret, "") for secret in expected]
    assert found == [(each.key_id.hex(), each.pair_value) for each in made]


async def test_reflection_does_not_list_the_interface(nodes: Nodes) -> None:
    (node,) = nodes(1)
    await node.start()
    stub: Any = reflection_pb2_grpc.ServerReflectionStub(node.channel)
    request = reflection_pb2.ServerReflectionRequest(list_services="*")

    answers = [each async for each in stub.ServerReflectionInfo(iter([request]))]

    names = [each.name for each in answers[0].list_services_response.service]
    assert "weave.gossip.v1.Gossip" in names
    assert "weave.gossip.v1.Secrets" not in names
