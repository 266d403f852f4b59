"""Payloads of the documents that the mesh writes itself: topics `peers`, `links` and `removed`."""

from __future__ import annotations

from google.protobuf.message import DecodeError, Message

from weave.gossip.v1 import documents_pb2
from weave_gossip.codec.identity import check_identity, read_universes
from weave_gossip.codec.text import MAX_NICKNAME
from weave_gossip.core.facts import TAG_BYTES, Link, PeerFacts, Removed
from weave_model.peer import PeerName
from weave_model.text import printable


class FactsCodec:
    """Implements the core's PayloadCodec. The `decode_` methods raise only ValueError."""

    def encode_facts(self, facts: PeerFacts) -> bytes:
        """See PayloadCodec."""
        return documents_pb2.PeerFacts(
            nickname=facts.nickname,
            node_uid=facts.node_uid,
            cluster_uid=facts.cluster_uid,
            features=facts.features,
            universes=facts.universes,
            underlay_addresses=facts.underlay_addresses,
            listen_port=facts.listen_port,
            instance=facts.instance,
            min_protocol=facts.min_protocol,
            max_protocol=facts.max_protocol,
            software_version=facts.software_version,
        ).SerializeToString()

    def decode_facts(self, payload: bytes) -> PeerFacts:
        """See PayloadCodec."""
        message = documents_pb2.PeerFacts()
        _parse(message, payload)
        check_identity(message)
        return PeerFacts(
            nickname=printable(message.nickname[:MAX_NICKNAME]),
            instance=message.instance,
            listen_port=message.listen_port,
            node_uid=printable(message.node_uid[:MAX_NICKNAME]),
            cluster_uid=printable(message.cluster_uid[:MAX_NICKNAME]),
            features=tuple(message.features),
            universes=read_universes(message),
            underlay_addresses=tuple(message.underlay_addresses),
            min_protocol=message.min_protocol,
            max_protocol=message.max_protocol,
            software_version=printable(message.software_version[:MAX_NICKNAME]),
        )

    def encode_links(self, links: tuple[Link, ...]) -> bytes:
        """See PayloadCodec."""
        message = documents_pb2.Links()
        for link in links:
            message.links.add(peer=link.peer, outbound=link.outbound, key=link.key)
        return message.SerializeToString()

    def decode_links(self, payload: bytes) -> tuple[Link, ...]:
        """See PayloadCodec."""
        message = documents_pb2.Links()
        _parse(message, payload)
        return tuple(
            Link(PeerName(link.peer), link.outbound, link.key[:TAG_BYTES]) for link in message.links
        )

    def encode_removed(self, removed: tuple[Removed, ...]) -> bytes:
        """See PayloadCodec."""
        message = documents_pb2.Removals()
        for item in removed:
            message.removals.add(peer=item.peer, incarnation=item.incarnation)
        return message.SerializeToString()

    def decode_removed(self, payload: bytes) -> tuple[Removed, ...]:
        """See PayloadCodec."""
        message = documents_pb2.Removals()
        _parse(message, payload)
        return tuple(Removed(PeerName(item.peer), item.incarnation) for item in message.removals)


def _parse(message: Message, payload: bytes) -> None:
    try:
        message.ParseFromString(payload)
    except DecodeError as error:
        raise ValueError(f"not a valid {type(message).__name__}") from error
