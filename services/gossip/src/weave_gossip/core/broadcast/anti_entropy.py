"""Anti-entropy: neighbours compare digests and find documents that the broadcast lost.

Pings and pongs carry one digest of all documents. When a pong shows another digest, the peer that
sent the ping starts a comparison. It does not if the difference may be a document in flight:

1. It sends the digests of all buckets. A bucket is a part of the hash space of document ids.
2. The neighbour answers with the versions it holds in the buckets that differ.
3. Each side then asks for the documents that it lacks.

Only one comparison runs at a time, because the first usually brings what all others would.
"""

from __future__ import annotations

from collections.abc import Callable

from weave_gossip.core.broadcast.batches import MAX_BATCH_BYTES, batches
from weave_gossip.core.broadcast.fetcher import Fetcher
from weave_gossip.core.broadcast.plumtree import Plumtree
from weave_gossip.core.documents import MAX_BUCKETS, DocumentId, DocumentVersion, id_bytes
from weave_gossip.core.effects import LinkId
from weave_gossip.core.errors import InvalidMessage
from weave_gossip.core.links.table import LinkState
from weave_gossip.core.messages import Digest, Message
from weave_gossip.core.replica.store import Replica

# A difference counts when no document changed here for this long: broadcasts have arrived by then.
QUIET_S = 1.0
# In a mesh that is never quiet, a difference that lasts this long counts, too.
LASTING_S = 10.0
# After this time without an answer another comparison may start.
COMPARISON_S = 2.0
# An answer that leaves so many documents to fetch does not shorten that time.
MANY_MISSING = 1000
# A request of 16 bytes may ask for the versions of all documents. Neighbours ask at most every
# COMPARISON_S.
ANSWER_INTERVAL_S = 1.0


class AntiEntropy:
    """Compares the replica with those of the neighbours, in both directions."""

    def __init__(
        self,
        replica: Replica,
        fetcher: Fetcher,
        plumtree: Plumtree,
        send: Callable[[LinkState, Message], None],
    ) -> None:
        self._replica = replica
        self._fetcher = fetcher
        self._plumtree = plumtree
        self._send = send
        self._last_change = float("-inf")
        self._running: LinkId | None = None
        self._running_until = float("-inf")

    def changed(self, now: float) -> None:
        """A document changed here."""
        self._last_change = now

    def compare(self, link: LinkState, state_digest: int, now: float) -> None:
        """Takes the digest of a pong. Starts a comparison if it differs."""
        if state_digest == self._replica.state_digest:
            link.traffic.agrees()
            return
        differs_since = link.traffic.differs(now)
        if self._fetcher.is_catching_up(now):
            return
        is_settled = now - self._last_change >= QUIET_S or now - differs_since >= LASTING_S
        if (not link.traffic.has_agreed or is_settled) and now >= self._running_until:
            self._running = link.id
            self._running_until = now + COMPARISON_S
            buckets = self._replica.preferred_buckets()
            digests = self._replica.bucket_digests(buckets)
            self._send(link, Digest(buckets, bucket_digests=digests, reply_wanted=True))

    def receive(self, link: LinkState, digest: Digest, now: float) -> None:
        """Takes bucket digests or versions from the other side. Raises InvalidMessage."""
        _check(digest)
        if digest.bucket_digests:
            if now >= link.traffic.answer_due:
                link.traffic.answered(now + ANSWER_INTERVAL_S)
                self._answer(link, digest)
        else:
            self._take_versions(link, digest, now)

    # Inside

    def _answer(self, link: LinkState, theirs: Digest) -> None:
        """Sends the versions held in buckets that differ. No bucket is split between messages."""
        ours = self._replica.bucket_digests(theirs.buckets)
        numbers: list[int] = []
        versions: list[DocumentVersion] = []
        part_bytes = 0
        for number, (mine, other) in enumerate(zip(ours, theirs.bucket_digests, strict=True)):
            if mine == other:
                continue
            held = [each.stamp for each in self._replica.bucket_documents(theirs.buckets, number)]
            bucket_bytes = sum(id_bytes(version.id) for version in held)
            if numbers and part_bytes + bucket_bytes > MAX_BATCH_BYTES:
                self._send_versions(link, theirs.buckets, numbers, versions)
                numbers, versions, part_bytes = [], [], 0
            if bucket_bytes > MAX_BATCH_BYTES:
                # Only a bucket over the limit is sent in pieces. Its number goes with the last one.
                *pieces, last = batches(held, lambda version: id_bytes(version.id))
                for piece in pieces:
                    self._send_versions(link, theirs.buckets, [], list(piece))
                held = list(last)
            numbers.append(number)
            versions += held
            part_bytes += bucket_bytes
        if numbers:
            self._send_versions(link, theirs.buckets, numbers, versions)

    def _send_versions(
        self, link: LinkState, buckets: int, numbers: list[int], versions: list[DocumentVersion]
    ) -> None:
        self._send(
            link,
            Digest(
                buckets,
                bucket_numbers=tuple(numbers),
                versions=tuple(versions),
                reply_wanted=True,
            ),
        )

    def _take_versions(self, link: LinkState, theirs: Digest, now: float) -> None:
        newer = [version for version in theirs.versions if self._replica.is_newer(version)]
        if self._running == link.id and len(self._fetcher) + len(newer) < MANY_MISSING:
            self._running_until = now
        self._fetcher.learn(link, newer, at_once=True, now=now)
        if not theirs.reply_wanted:
            return
        known = {version.id: version for version in theirs.versions}
        lacking: list[DocumentId] = []
        for number in theirs.bucket_numbers:
            for document in self._replica.bucket_documents(theirs.buckets, number):
                version = known.get(document.id)
                if version is None or version < document.stamp:
                    lacking.append(document.id)
        self._plumtree.announce(link, lacking, now)


def _check(digest: Digest) -> None:
    buckets = digest.buckets
    if not 1 <= buckets <= MAX_BUCKETS or buckets & (buckets - 1):
        raise InvalidMessage(f"{buckets} buckets: not a power of two up to {MAX_BUCKETS}")
    if digest.bucket_digests and len(digest.bucket_digests) != buckets:
        raise InvalidMessage(f"{len(digest.bucket_digests)} digests for {buckets} buckets")
    if any(number >= buckets or number < 0 for number in digest.bucket_numbers):
        raise InvalidMessage(f"a bucket number over {buckets - 1}")
    if len(set(digest.bucket_numbers)) < len(digest.bucket_numbers):
        # Each number costs a search of its bucket.
        raise InvalidMessage("the same bucket number twice")
