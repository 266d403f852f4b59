"""Takes documents from neighbours into the replica and passes new ones on.

A document arrives in one of three ways: through the tree (plumtree.py), after a request for an
announced document (fetcher.py), or after a comparison of digests (anti_entropy.py).
"""

from __future__ import annotations

from weave_gossip.core.broadcast.anti_entropy import AntiEntropy
from weave_gossip.core.broadcast.fetcher import Fetcher
from weave_gossip.core.broadcast.plumtree import Plumtree
from weave_gossip.core.broadcast.refused import RefusedDocuments
from weave_gossip.core.documents import Document
from weave_gossip.core.keys.keyring import Keyring
from weave_gossip.core.keys.signatures import check_signed
from weave_gossip.core.links.sender import Sender
from weave_gossip.core.links.table import LinkState, LinkTable
from weave_gossip.core.membership.view import Membership
from weave_gossip.core.messages import (
    Announce,
    Digest,
    Documents,
    Pong,
    Prune,
    Unicast,
    Want,
)
from weave_gossip.core.replica.limits import check_document
from weave_gossip.core.replica.store import Merged
from weave_model.peer import PeerName

# The highest number that fits the field of the message.
MAX_HOPS = (1 << 32) - 1
# The messages that this module handles.
DocumentMessage = Documents | Announce | Want | Prune | Digest


class Exchange:
    """All traffic of documents with the neighbours."""

    def __init__(
        self,
        own_name: PeerName,
        membership: Membership,
        keyring: Keyring,
        links: LinkTable,
        outbox: Sender,
    ) -> None:
        replica = membership.replica
        self._own_name = own_name
        self._membership = membership
        self._keyring = keyring
        self._replica = replica
        self._outbox = outbox
        self._plumtree = Plumtree(replica, links, outbox.send)
        self._refused = RefusedDocuments(membership.topology, links, outbox)
        self._fetcher = Fetcher(links, outbox.send)
        self._anti_entropy = AntiEntropy(replica, self._fetcher, self._plumtree, outbox.send)

    def next_deadline(self) -> float:
        return min(self._plumtree.next_deadline(), self._fetcher.next_deadline())

    def run(self, now: float) -> None:
        """Sends the requests and documents that are due."""
        self._fetcher.run(now)
        self._plumtree.run(now)

    def spread_own(self, document: Document) -> None:
        """Spreads a document that this peer wrote."""
        self._anti_entropy.changed(self._outbox.now)
        self._plumtree.spread(document, 0, None, self._outbox.now)

    def relay(self, link: LinkState, unicast: Unicast) -> None:
        self._plumtree.relay(link, unicast)

    def resume(self, link: LinkState) -> None:
        """The send buffer of the link has room again."""
        self._plumtree.resume(link, self._outbox.now)

    def receive_pong(self, link: LinkState, pong: Pong) -> None:
        """Compares the neighbour's digest with ours."""
        self._anti_entropy.compare(link, pong.state_digest, self._outbox.now)

    def receive(self, link: LinkState, message: DocumentMessage) -> list[Document]:
        """Takes a message and returns the documents that were new. Raises InvalidMessage.

        The result may contain forged documents under our own name. The replica does not hold them.
        """
        now = self._outbox.now
        match message:
            case Documents():
                return self._receive_documents(link, message, now)
            case Announce():
                self._receive_announce(link, message, now)
            case Want():
                self._plumtree.reply(link, message.ids, now)
            case Prune():
                self._plumtree.pruned(link, now)
            case _:
                self._anti_entropy.receive(link, message, now)
        return []

    def _receive_documents(self, link: LinkState, message: Documents, now: float) -> list[Document]:
        # An error after the first one would leave documents in the replica to which this peer does
        # not react, such as its own removal.
        for document in message.documents:
            check_document(document)
            check_signed(document)
        news = []
        known = 0
        for document in message.documents:
            link.traffic.announce.pop(document.id, None)
            held = self._replica.get(document.id)
            if held is not None and held.fingerprint == document.fingerprint:
                known += 1
                continue
            is_newer = held is None or held.order < document.order
            if is_newer and not self._is_genuine(document):
                self._fetcher.arrived(document)
                if document.id.writer != self._own_name:
                    self._refused.pass_on(document, message.hops)
                    if held is not None and self._refused.may_answer(link, document):
                        self._plumtree.push(link, document.id, now)
                elif document.is_plausible:
                    # Our next version must be above any that other peers hold under our name.
                    news.append(document)
                continue
            replaces = not is_newer and self._keyring.replaces(document, held)
            merged = self._membership.merge(document, replaces=replaces)
            self._fetcher.arrived(document)
            if merged is Merged.OLDER:
                self._plumtree.push(link, document.id, now)
            elif merged is Merged.NEWER:
                if held is None and message.reply:
                    self._fetcher.replica_grew(now)
                self._anti_entropy.changed(now)
                self._plumtree.spread(document, min(message.hops + 1, MAX_HOPS), link, now)
                news.append(document)
        # A batch with documents of many writers is rarely known completely. Half of it is enough to
        # call the link redundant.
        if 2 * known > len(message.documents) and not message.reply:
            self._plumtree.prune(link)
        return news

    def _is_genuine(self, document: Document) -> bool:
        """Whether the named writer wrote it."""
        if document.id.writer == self._own_name:
            return self._keyring.is_memory(document)
        return self._keyring.accepts(document)

    def _receive_announce(self, link: LinkState, message: Announce, now: float) -> None:
        newer = []
        for version in message.versions:
            if self._replica.is_newer(version):
                newer.append(version)
            else:
                link.traffic.announce.pop(version.id, None)
        if newer:
            self._fetcher.learn(link, newer, at_once=False, now=now)
