"""The ring of one family at this peer: all documents, the owners, and its own document."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from weave_ipam.core.ring.changes import Offer, Standing, held, offers, renewed
from weave_ipam.core.ring.genesis import differing
from weave_ipam.core.ring.initial import Initial
from weave_ipam.core.ring.limits import document_fault
from weave_ipam.core.ring.lives import Lives
from weave_ipam.core.ring.own_document import OwnDocument, Receipt
from weave_ipam.core.ring.replicas import Replicas
from weave_ipam.core.ring.report import RingReport
from weave_ipam.core.ring.view import View, compute_view
from weave_ipam.core.values.documents import AcceptorState, DocumentVersion, Unreadable
from weave_ipam.core.values.effects import Effect, Note, Severity
from weave_ipam.core.values.peers import Peers
from weave_model.peer import PeerName
from weave_model.prefix import Prefix, cover
from weave_model.ring import FIRST, Claim, Ended, Epoch, Genesis, RingDocument


class Ring:
    """Updates `view`, and the document of this peer, when other documents change."""

    def __init__(
        self,
        universe: Prefix,
        own: RingDocument | None,
        initial: Initial,
        peers: Peers,
        lives: Lives,
        effects: list[Effect],
    ) -> None:
        self.universe = universe
        self.initial = initial
        self.view: View | None = None
        self.replicas = Replicas(universe, peers.me, lives)
        self.report = RingReport(universe, peers, effects)
        self._document = OwnDocument(self.replicas, peers, lives, effects)
        self._peers = peers
        self._lives = lives
        self._effects = effects
        self._is_stale = True
        # The number of ended lives, and the life of this peer, at the last `refresh`.
        self._seen: tuple[int, Epoch | None] = 0, None
        # The documents from which `view` was computed.
        self._documents: dict[PeerName, RingDocument] = {}
        # The state of everything on which `view` depends, when it was computed.
        self._basis: tuple[Genesis | None, int, int] = None, -1, -1
        if own is not None:
            self.replicas.put_own(own)
            self._document.publish()

    @property
    def own(self) -> RingDocument | None:
        """The document of this peer, as it is stored and published. None: it has none."""
        return self.replicas.own

    @property
    def owners(self) -> Collection[PeerName]:
        """The peers that own a part of the range."""
        return self.view.sizes().keys() if self.view is not None else ()

    @property
    def members(self) -> set[PeerName]:
        """The owners, and all other peers with a document that counts."""
        return {*self.owners, *self._documents}

    @property
    def seeds(self) -> Collection[PeerName]:
        """The peers that shared the first ring."""
        return self.view.genesis.seeds if self.view is not None else ()

    @property
    def is_doubtful(self) -> bool:
        """Whether Coordination or other peers contradict `view`. Routes stay, but no address is
        allocated."""
        return self.initial.is_contested or self.initial.is_doubtful(self.replicas.geneses())

    @property
    def is_expected(self) -> bool:
        """Whether other nodes have a ring, and no document names it yet."""
        initial = self.initial
        return initial.is_recorded and bool(initial.expected_from) and not self.replicas.geneses()

    def unowned(self) -> list[Prefix]:
        """Returns the space that no living peer owns."""
        return self.view.unowned() if self.view is not None else []

    def space_of(self, peer: PeerName) -> list[Prefix]:
        """Returns the space that a peer owns."""
        segments = self.view.owned_by(peer) if self.view is not None else []
        return [p for s in segments for p in cover(self.universe.family, s.start, s.end)]

    def may_receive(self, peer: PeerName, epoch: Epoch = FIRST) -> bool:
        """Returns whether the newest known life of a peer has begun, and `epoch`, too.

        Only such a life may get a block. No claim waits for another one, so it could list the block
        after a takeover of the donor's space.
        """
        return max(epoch, self.replicas.epoch_of(peer)) <= self._lives.begun.get(peer, FIRST)

    def offers(self, epoch: Epoch) -> list[Offer]:
        """Returns the grants that the life `epoch` of this peer can list once it has recorded
        them."""
        return list(offers(self._documents, Standing(self._peers.me, epoch, self._lives.ended)))

    def stamp_of(self, peer: PeerName) -> int | None:
        """Returns the stamp in the document of a living peer. It is 0 if the peer has another
        ring. None: this peer has no document of it."""
        if peer in self.report.rejected:
            return 0
        document = self._documents.get(peer)
        return document.stamp if document is not None else None

    def held(self) -> list[Prefix]:
        """Returns the blocks in the document of this peer. Empty if the life that wrote it is
        over."""
        return self._document.held()

    def contradiction(self) -> str:
        """Returns a text if the configured seeds differ from the seeds of the current ring. Empty
        if they are equal. The same for a doubtful first ring in Coordination."""
        key = f"ipam/genesis/{int(self.universe.family)}"
        if self.initial.is_contested:
            return (
                "the peers use different first rings: switch off the nodes that have missed an"
                f" uninstall or lost their state, delete the key {key}, and then start them again"
            )
        if self.is_doubtful:
            return (
                "Coordination has a first ring that no known peer uses: if all peers are connected,"
                f" delete the key {key}"
            )
        given = self.initial.contradicts(self.view.genesis) if self.view is not None else None
        return differing(self.view.genesis, given) if self.view and given else ""

    # Inputs

    def touch(self) -> None:
        """Makes the next `refresh` report a change. The caller uses it after changes outside the
        documents."""
        self._is_stale = True

    def receive(
        self, writer: PeerName, value: RingDocument | Unreadable, version: DocumentVersion
    ) -> None:
        """Takes a new or newer document.

        A document of this peer counts only if the store has lost it. It may be an old version, so
        it is not stored, and the caller must not allocate from it (`Replicas.take_outdated`).
        """
        if writer != self._peers.me:
            self._is_stale |= self.replicas.receive(writer, value, version)
            if (document := self.replicas.documents.get(writer)) is not None:
                # If a peer grants a block to a later life of this peer, the current life is over.
                # This holds even if Coordination has lost its fence.
                ours = [Ended(g.to, g.epoch) for g in document.grants if g.to == self._peers.me]
                self._lives.learn((*document.ended, *ours))
                self._lives.document_seen(writer, document.epoch)
        elif (
            self.own is None
            and isinstance(value, RingDocument)
            and document_fault(self.universe, value) is None
        ):
            self._is_stale = True
            self.replicas.restore_own(value)
            self._lives.learn(value.ended)

    def remove(self, writer: PeerName) -> None:
        """Gossip has dropped the document of a peer. If it is the one of this peer, it is published
        again."""
        self._is_stale = True
        if writer != self._peers.me:
            self.replicas.discard(writer)
        else:
            self._document.publish()

    def vote_received(self, voter: PeerName, state: AcceptorState) -> str:
        """Takes the vote of a peer. Returns the reason why it does not count, or an empty text."""
        before = (self.initial.rejected.get(voter), self.report.rejected.get(voter))
        fault = self.initial.receive(voter, state)
        if fault and fault not in before:
            self._effects.append(Note(Severity.WARNING, f"{self._peers.label(voter)}: {fault}"))
        return fault

    # Changes

    def claim(self, claim: Claim | None, ended: tuple[Ended, ...]) -> None:
        """Sets the claim in the document of this peer, and the ended lives that the document names.
        None ends the claim."""
        self._is_stale = True
        self._document.claim(claim, ended)

    def bind(self, receipt: Receipt | None, *, is_bound: bool) -> None:
        """Sets the receipt of the last record. A bound peer lists only the grants that it names."""
        self._is_stale |= receipt is not None or is_bound != self._document.is_bound
        self._document.receipt, self._document.is_bound = receipt, is_bound

    def write(self, document: RingDocument) -> None:
        """Stores a new document of this peer, and then publishes it."""
        self._is_stale = True
        self._document.write(document)

    def renew(self, epoch: Epoch, used: Iterable[Prefix]) -> None:
        """Writes the first document of the life `epoch`. It lists those of the `used` addresses
        that the former life owns in `view`."""
        if self.view is not None:
            self.write(renewed(self.view, self._peers.me, epoch, used))

    def take_loss(self) -> bool:
        """Returns whether this peer has lost a block to another peer since the last call."""
        return self._document.take_loss()

    def refresh(self, epoch: Epoch | None) -> bool:
        """Updates `view` and the document of this peer. Returns whether anything has changed.

        `epoch` is the life of this peer. It is None while the life is unknown, or while gossip has
        not delivered all documents. Then the document stays as it is.
        """
        seen = self._lives.changes, epoch
        if not self._is_stale and seen == self._seen:
            return False
        self._is_stale, self._seen = False, seen
        self._update_view()
        if (
            epoch is not None
            and self.view is not None
            and self._document.settle(self.view, self._documents, epoch)
        ):
            self._update_view()
        self.report.update(self.view, self.replicas, self.initial.rejected, self.contradiction())
        if self.view is not None:
            self.report.route(self.view, self._returning())
        return True

    def _returning(self) -> dict[PeerName, Iterable[Prefix]]:
        """Returns the addresses that pods of removed but running peers may use.

        Such a peer claims them, and names its own ended life with that claim. Until it can write
        the claim, it goes by its former document.
        """
        found: dict[PeerName, Iterable[Prefix]] = {
            writer: document.claim.prefixes
            for writer, document in self._documents.items()
            if document.claim is not None and any(each.peer == writer for each in document.ended)
        }
        me, own = self._peers.me, self.own
        if own is not None and self._lives.is_over(me, own):
            found[me] = [*held(own), *(own.claim.prefixes if own.claim is not None else ())]
        return found

    def _update_view(self) -> None:
        """Computes the view again if anything has changed on which it depends."""
        named = self.replicas.geneses()
        own = self.own.genesis if self.own is not None else None
        genesis = self.initial.choose(named, own, self.replicas.users(self._peers.reachable))
        if self.is_expected:
            genesis = None
        basis = genesis, self.replicas.changes, self._lives.changes
        if basis == self._basis:
            return
        self._basis = basis
        if genesis is None:
            self.view = None
            return
        self._documents = self.replicas.living(genesis)
        first = self.replicas.first_range()
        view = compute_view(self.universe, genesis, self._documents, self._lives.ended, first)
        # Most changes do not move a block. Then the results that `view` has stored still hold.
        if (
            self.view is None
            or (self.view.genesis, self.view.first_range) != (genesis, first)
            or self.view.segments != view.segments
        ):
            self.view = view
