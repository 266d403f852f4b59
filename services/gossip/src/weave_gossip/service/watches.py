"""Messages of the watches: converts the events of documents, peers and Coordination to protobuf."""

from __future__ import annotations

from weave.gossip.v1 import gossip_pb2
from weave_gossip.codec.rpc import document_to_proto, peer_to_proto
from weave_gossip.core.documents import Document
from weave_gossip.core.status import PeerView
from weave_gossip.driver.views import DocumentKey
from weave_model.peer import PeerName
from weave_runtime.rpc.coordination import Entry
from weave_runtime.rpc.watch_messages import event_encoder


def _document(_: DocumentKey, document: Document) -> gossip_pb2.Document:
    return document_to_proto(document)


def _removed_document(place: DocumentKey) -> gossip_pb2.WatchDocumentsResponse.Removed:
    writer, key = place
    return gossip_pb2.WatchDocumentsResponse.Removed(writer=str(writer), key=key)


def _peer(_: PeerName, peer: PeerView) -> gossip_pb2.Peer:
    return peer_to_proto(peer)


def _removed_peer(name: PeerName) -> gossip_pb2.WatchPeersResponse.Removed:
    return gossip_pb2.WatchPeersResponse.Removed(name=str(name))


def _entry(key: str, entry: Entry) -> gossip_pb2.WatchResponse.Entry:
    return gossip_pb2.WatchResponse.Entry(key=key, revision=entry.revision, value=entry.value)


document_event = event_encoder(
    gossip_pb2.WatchDocumentsResponse, "document", _document, _removed_document
)
peer_event = event_encoder(gossip_pb2.WatchPeersResponse, "peer", _peer, _removed_peer)
entry_event = event_encoder(gossip_pb2.WatchResponse, "entry", _entry)
