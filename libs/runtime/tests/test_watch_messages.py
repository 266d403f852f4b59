"""The messages of watches become events."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from weave.gossip.v1.gossip_pb2 import Peer, WatchPeersResponse, WatchResponse
from weave.types.v1.types_pb2 import SnapshotStart as SnapshotStartMessage
from weave.types.v1.types_pb2 import Synced as SyncedMessage
from weave_runtime.rpc.watch import Event, Removed, SnapshotStart, Synced, Upsert
from weave_runtime.rpc.watch_messages import event_decoder


def test_messages_are_decoded_by_their_common_parts() -> None:
    decode: Callable[[Any], Event[str, int] | None] = event_decoder(
        lambda peer: (peer.name, peer.incarnation), lambda removed: str(removed.name)
    )

    decoded = [
        decode(WatchPeersResponse(snapshot_start=SnapshotStartMessage())),
        decode(WatchPeersResponse(peer=Peer(name="a", incarnation=7))),
        decode(WatchPeersResponse(removed=WatchPeersResponse.Removed(name="b"))),
        decode(WatchPeersResponse(synced=SyncedMessage(resume_token=b"t"))),
        decode(WatchPeersResponse()),
    ]

    assert decoded == [SnapshotStart(), Upsert("a", 7), Removed("b"), Synced(b"t"), None]


def test_watch_without_removals_is_decoded_too() -> None:
    decode: Callable[[Any], Event[str, bytes] | None] = event_decoder(
        lambda entry: (entry.key, entry.value)
    )

    decoded = decode(WatchResponse(entry=WatchResponse.Entry(key="k", value=b"v")))

    assert decoded == Upsert("k", b"v")
