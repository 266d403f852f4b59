"""Converts the events of a watch to messages, and back.

All watches have the same `oneof event`: the start of a snapshot, an item, a removed item, and
`synced`. Only the field for the item has a different name in each.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

from weave.types.v1 import types_pb2
from weave_runtime.rpc.watch import Event, Removed, SnapshotStart, Synced, Upsert

K = TypeVar("K")
V = TypeVar("V")
M = TypeVar("M")


def event_encoder(
    response: Callable[..., M],
    field: str,
    item: Callable[[K, V], Any],
    removed: Callable[[K], Any] | None = None,
) -> Callable[[Event[K, V]], M]:
    """Builds `encode` for the events of a watch with this `response`.

    `field` is the name of the field for an item. `item` and `removed` make the values. A watch
    without `removed` never removes an item.
    """

    def encode(event: Event[K, V]) -> M:
        match event:
            case SnapshotStart():
                return response(snapshot_start=types_pb2.SnapshotStart())
            case Synced(token):
                return response(synced=types_pb2.Synced(resume_token=token))
            case Removed(key):
                assert removed is not None, f"this watch cannot remove {key}"
                return response(removed=removed(key))
            case Upsert(key, value):
                return response(**{field: item(key, value)})

    return encode


def event_decoder(
    item: Callable[[Any], tuple[K, V]], removed: Callable[[Any], K] | None = None
) -> Callable[[Any], Event[K, V] | None]:
    """Builds `decode` for the messages of a watch.

    `item` and `removed` read the fields of this watch. Unknown events of a newer producer are
    ignored.
    """

    def decode(message: Any) -> Event[K, V] | None:
        match message.WhichOneof("event"):
            case None:
                return None
            case "snapshot_start":
                return SnapshotStart()
            case "synced":
                return Synced(message.synced.resume_token)
            case "removed" if removed:
                return Removed(removed(message.removed))
            case name:
                return Upsert(*item(getattr(message, name)))

    return decode
