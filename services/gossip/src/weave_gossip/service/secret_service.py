"""The gRPC service Secrets. secrets.proto describes it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from typing import Any

from weave.gossip.v1 import secrets_pb2, secrets_pb2_grpc
from weave.types.v1 import types_pb2
from weave_gossip.network.link.credentials import Credentials


class SecretService(secrets_pb2_grpc.SecretsServicer):
    """Gives the router what it needs for the pre-shared keys of WireGuard."""

    def __init__(self, credentials: Iterable[Credentials]) -> None:
        """`credentials`: those of all accepted secrets, the current one first."""
        self._secrets = secrets_pb2.MeshSecrets(
            secrets=[
                secrets_pb2.MeshSecret(id=each.key_id.hex(), value=each.pair_value)
                for each in credentials
            ]
        )

    async def WatchSecrets(  # noqa: N802
        self, _request: secrets_pb2.WatchSecretsRequest, _context: Any
    ) -> AsyncIterator[secrets_pb2.WatchSecretsResponse]:
        """Sends the secrets, and ends with this process."""
        yield secrets_pb2.WatchSecretsResponse(snapshot_start=types_pb2.SnapshotStart())
        yield secrets_pb2.WatchSecretsResponse(secrets=self._secrets)
        yield secrets_pb2.WatchSecretsResponse(synced=types_pb2.Synced())
        await asyncio.Event().wait()
