"""The address ranges that the stored documents name."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from google.protobuf.message import DecodeError

from weave.ipam.v1 import ring_pb2
from weave_gossip.codec.facts import FactsCodec
from weave_gossip.codec.identity import MAX_UNIVERSES
from weave_gossip.core.documents import TOPIC_PEERS
from weave_gossip.core.facts import WIDENED
from weave_gossip.state.stored import Loaded
from weave_model.peer import PeerName
from weave_model.prefix import Prefix


def last_ranges(loaded: Loaded) -> tuple[Prefix, ...]:
    """The ranges with which this peer ran last. They may have been a mistake."""
    for document in loaded.documents:
        if (document.id.topic, document.id.writer) == (TOPIC_PEERS, loaded.name):
            with suppress(ValueError):
                facts = FactsCodec().decode_facts(document.payload)
                return tuple(map(Prefix.parse, facts.universes))
    return ()


def used_ranges(loaded: Loaded) -> tuple[Prefix, ...]:
    """The ranges in which ipam of this peer owns blocks, without a family that was taken out."""
    own = {each.family: each for writer, each in _rings(loaded) if writer == loaded.name}
    last = last_ranges(loaded) or sorted(own.values())
    return tuple(own.get(each.family, each) for each in last) if own else ()


def widened(loaded: Loaded, ranges: tuple[Prefix, ...]) -> tuple[str, ...]:
    """The features that name narrower ranges, which other peers may still have."""
    known = {each for _, each in _rings(loaded)}.difference(ranges)
    inside = sorted(each for each in known if any(ours.contains(each) for ours in ranges))
    return tuple(f"{WIDENED}{each}" for each in inside[:MAX_UNIVERSES])


def _rings(loaded: Loaded) -> Iterator[tuple[PeerName, Prefix]]:
    """Writer and range of each ring document with blocks."""
    for document in loaded.documents:
        if document.id.topic == "ring":
            with suppress(DecodeError, ValueError):
                ring = ring_pb2.RingDocument.FromString(document.payload)
                if ring.blocks:
                    whole = ring.universe
                    yield document.id.writer, Prefix.from_bytes(whole.address, whole.length)
