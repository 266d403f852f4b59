"""The key of each peer: which documents are accepted, and when a peer may change its key.

- The first key seen of a peer is pinned.
- A neighbour proves its key on the link. While the link lasts, only that key counts.
- The neighbours of a distant peer publish the key that it proved to them, in their lists of links.
  While several of them report the pinned key, no document under another key is accepted.

So a member of the mesh cannot write documents for a live peer. A peer that lost its state also lost
its key. It is accepted with a new one as soon as its old links are gone. See docs/adr/0014.
"""

from __future__ import annotations

from collections import Counter

from weave_gossip.core.documents import Document
from weave_gossip.core.effects import LogLevel
from weave_gossip.core.facts import TAG_BYTES
from weave_gossip.core.keys.signatures import Signer, is_authentic, key_of, signed
from weave_gossip.core.links.table import LinkTable
from weave_gossip.core.membership.view import Membership
from weave_gossip.core.messages import Unicast
from weave_gossip.core.outbox import Outbox
from weave_model.peer import PeerName

# A new key is accepted although this many peers still report the old one, by mistake or malice. In
# a large mesh a peer has at least 14 links, so honest reports outnumber false ones.
MAX_STALE_REPORTS = 2
# A live peer that was removed has written its documents again by then.
REMOVAL_SETTLES_S = 10.0
# A peer that starts gets its old documents from the mesh within this time, also from a busy mesh.
MEMORY_S = 60.0
# How often the log reports refused documents.
REFUSAL_LOGGED_EVERY_S = 60.0
# Keys stay known when the documents of their peers are gone. Beyond this the oldest of these are
# forgotten. Far more than there are peers with documents (quota.py).
MAX_KEYS = 32768


class Keyring:
    """The keys of all peers, and that of this peer."""

    def __init__(
        self,
        own_name: PeerName,
        signer: Signer,
        links: LinkTable,
        membership: Membership,
        outbox: Outbox,
    ) -> None:
        self._own_name = own_name
        self._signer = signer
        self._links = links
        self._membership = membership
        self._outbox = outbox
        self._pinned: dict[PeerName, bytes] = {}
        # The first key of each peer that has changed its key.
        self._first: dict[PeerName, bytes] = {}
        self._refusal_logged = float("-inf")
        self._first_link = float("inf")

    @property
    def own_key(self) -> bytes:
        return self._signer.key

    def key_of_peer(self, peer: PeerName) -> bytes | None:
        """The valid key of another peer. None: the peer is unknown."""
        return self._pinned.get(peer)

    def sign(self, document: Document) -> Document:
        """Our document with its signature."""
        return signed(document, self._signer)

    def is_signed_by_us(self, document: Document) -> bool:
        return key_of(document) == self.own_key and is_authentic(document, self._signer)

    def is_memory(self, document: Document) -> bool:
        """Whether this peer wrote a document under its name in an earlier run.

        After a loss of the key the mesh still holds documents with the old one. They arrive soon
        after the first link comes up. A later document with another key is forged.
        """
        if self.is_signed_by_us(document):
            return True
        is_early = self._signer.is_new and self._outbox.now <= self._first_link + MEMORY_S
        return is_early and is_authentic(document, self._signer)

    def trust(self, document: Document) -> None:
        """Pins the key of a document that comes from our own store."""
        if document.id.writer != self._own_name:
            self._pin(document.id.writer, key_of(document))

    def accepts(self, document: Document) -> bool:
        """Whether the named writer wrote the document. Pins the key of a new peer."""
        writer, key = document.id.writer, key_of(document)
        if not self._may_write(writer, key):
            self._log_refusal(document, "is not signed with that peer's key")
            return False
        if not is_authentic(document, self._signer):
            self._log_refusal(document, "has a false signature")
            return False
        self._change(writer, key)
        return True

    def replaces(self, document: Document, held: Document | None) -> bool:
        """Whether the writer has proved the key of `document`, but not that of a newer one.

        The newer one was forged while the writer was offline, or the writer has lost its key since.
        """
        key = key_of(document)
        if held is None or key == key_of(held):
            return False
        writer = document.id.writer
        link = self._links.to(writer)
        if link is not None:
            return key == link.hello.key and is_authentic(document, self._signer)
        reports = self._reports(writer)
        stale = reports[key_of(held)[:TAG_BYTES]]
        is_outvoted = stale <= MAX_STALE_REPORTS and reports[key[:TAG_BYTES]] > stale
        return is_outvoted and is_authentic(document, self._signer)

    def sign_message(self, unicast: Unicast) -> Unicast:
        """Our message with its signature, so that other peers can pass it on."""
        return signed(unicast, self._signer)

    def accepts_message(self, unicast: Unicast, neighbour: PeerName) -> bool:
        """Whether the named source wrote a message that this neighbour delivered."""
        source = unicast.source
        if source == neighbour:
            return True
        if source == self._own_name or not self._may_write(source, key_of(unicast)):
            return False
        return is_authentic(unicast, self._signer)

    def may_link(self, peer: PeerName, key: bytes) -> bool:
        """Whether a peer that proved this key may have a link under this name."""
        pinned = self._pinned.get(peer)
        # The first key is that of the original peer, after another machine has used its name.
        if pinned is None or key in (pinned, self._first.get(peer)):
            return True
        is_settled = self._is_settled()
        return is_settled and self._reports(peer)[pinned[:TAG_BYTES]] <= MAX_STALE_REPORTS

    def linked(self, peer: PeerName, key: bytes) -> None:
        """A link came up. The key that the peer proved on it is now the valid one."""
        self._first_link = min(self._first_link, self._outbox.now)
        self._change(peer, key)

    # Inside

    def _may_write(self, writer: PeerName, key: bytes) -> bool:
        link = self._links.to(writer)
        if link is not None:
            return key == link.hello.key
        pinned = self._pinned.get(writer)
        if pinned is None or key == pinned:
            return True
        reports = self._reports(writer)
        stale = reports[pinned[:TAG_BYTES]]
        if key == self._first.get(writer) and reports[key[:TAG_BYTES]]:
            return True
        is_outvoted = stale <= MAX_STALE_REPORTS and reports[key[:TAG_BYTES]] >= stale
        return is_outvoted and self._is_settled()

    def _is_settled(self) -> bool:
        """Whether the reports are complete. They are not just after a live peer was removed."""
        return self._outbox.now >= self._membership.reprieve.false_removal + REMOVAL_SETTLES_S

    def _reports(self, peer: PeerName) -> Counter[bytes]:
        """Counts, for each key, the reachable peers that report a link to `peer` with that key."""
        return Counter(
            key
            for other, key in self._membership.topology.reports(peer)
            if other not in (peer, self._own_name)
        )

    def _change(self, peer: PeerName, key: bytes) -> None:
        pinned = self._pinned.get(peer)
        if key == pinned:
            return
        if pinned is not None:
            self._first.setdefault(peer, pinned)
            if len(self._first) > MAX_KEYS:
                del self._first[next(iter(self._first))]
            self._outbox.log(
                LogLevel.WARNING,
                f"{peer} has a new key: it lost its state, or another machine uses its name",
                peer=str(peer),
            )
        self._pin(peer, key)

    def _pin(self, peer: PeerName, key: bytes) -> None:
        self._pinned.pop(peer, None)
        self._pinned[peer] = key
        if len(self._pinned) > MAX_KEYS:
            self._forget_one()

    def _forget_one(self) -> None:
        """Forgets the oldest key of a peer without documents. An attacker may invent peers."""
        for _ in range(len(self._pinned)):
            peer = next(iter(self._pinned))
            key = self._pinned.pop(peer)
            if not self._membership.replica.has_writer(peer):
                return
            self._pinned[peer] = key

    def _log_refusal(self, document: Document, what: str) -> None:
        now = self._outbox.now
        if now >= self._refusal_logged + REFUSAL_LOGGED_EVERY_S:
            self._refusal_logged = now
            topic, writer, key = document.id
            message = f"refused {topic}/{key} of {writer}, which {what}"
            message += ": peer names collision, or a member of the mesh forges documents"
            self._outbox.log(LogLevel.WARNING, message, peer=str(writer))
