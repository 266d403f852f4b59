"""One address family of this peer: its blocks, its addresses, and its exchange of blocks with
other peers.
"""

from __future__ import annotations

import random

from weave_ipam.core.pool.advice import MAX_ADVICE, Advice
from weave_ipam.core.pool.block_requests import BlockRequests
from weave_ipam.core.pool.candidates import Candidates
from weave_ipam.core.pool.conflicts import Conflicts
from weave_ipam.core.pool.donor import Donor, Needs
from weave_ipam.core.pool.space import Space
from weave_ipam.core.ring.changes import give
from weave_ipam.core.ring.paxos import acceptor_fault
from weave_ipam.core.ring.ring import Ring
from weave_ipam.core.ring.view import Title
from weave_ipam.core.ring.widening import probe_addresses
from weave_ipam.core.values.documents import (
    TOPIC_PAXOS,
    TOPIC_RING,
    TOPIC_SPACE,
    AcceptorState,
    DocumentValue,
    DocumentVersion,
    SpaceAdvice,
    SpaceRequest,
    Unreadable,
)
from weave_ipam.core.values.effects import Effect, SendMessage
from weave_ipam.core.values.options import FamilyOptions
from weave_ipam.core.values.peers import Peers
from weave_model.attachment import NODE_CONTAINER_ID
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix, subtract
from weave_model.ring import Epoch, RingDocument


class Pool:
    """The addresses of one family on this peer, and its requests for blocks of other peers."""

    def __init__(
        self,
        options: FamilyOptions,
        ring: Ring,
        peers: Peers,
        rng: random.Random,
        effects: list[Effect],
        *,
        quarantine_s: float,
    ) -> None:
        self.options = options
        # For texts: the time of a quarantine, and the option that sets it.
        self.quarantine = f"{quarantine_s:g} s (option --quarantine)"
        self.ring = ring
        self.space = Space(options.family)
        self.block_requests = BlockRequests(rng)
        self.advice = Advice(effects)
        self.conflicts = Conflicts(self.space, peers.me)
        # Whether waiting requests may succeed now.
        self.is_supplied = False
        self._peers = peers
        self._candidates = Candidates(ring, peers, self.advice, rng)
        self._effects = effects
        self._held: list[Prefix] = []
        self._donor = Donor(ring, self.space, peers, effects, self.quarantine)
        # The peers that have answered the claim which has just ended. So their ipam runs.
        self.answered: frozenset[PeerName] = frozenset()

    @property
    def me(self) -> PeerName:
        """The name of this peer."""
        return self._peers.me

    @property
    def family(self) -> Family:
        """The family of all addresses of this pool."""
        return self.options.family

    def refresh(self, epoch: Epoch | None) -> bool:
        """Processes new documents. See `Ring.refresh` for the parameter and the result."""
        if not self.ring.refresh(epoch):
            return False
        if self.ring.view is not None:
            documents = self.ring.replicas.documents.values()
            self.space.reserve("probes", probe_addresses(self.ring.view, documents))
        self._update_held()
        self.is_supplied = True
        return True

    def reserve(self, services: tuple[Prefix, ...]) -> bool:
        """Replaces the addresses of Services. Returns whether they have changed."""
        own = [each for each in services if each.family is self.family]
        has_changed = self.space.reserve("services", own)
        self.is_supplied |= has_changed
        return has_changed

    def supply(self) -> None:
        """Makes the queue try the waiting requests again. The caller uses it after changes that may
        help them."""
        self.is_supplied = True

    def served(self) -> None:
        """The queue has tried all waiting requests."""
        self.is_supplied = False

    def receive(
        self, topic: str, writer: PeerName, value: DocumentValue, version: DocumentVersion
    ) -> str:
        """Takes a new or newer document of this family. Returns the reason why it does not count,
        or an empty text.

        For ring documents the text is always empty, because the ring reports their problems itself.
        """
        if topic == TOPIC_RING and isinstance(value, Unreadable | RingDocument):
            self.ring.receive(writer, value, version)
            return ""
        if isinstance(value, Unreadable):
            return value.reason
        if topic == TOPIC_SPACE and isinstance(value, SpaceAdvice):
            self.advice.receive(writer, value)
        elif topic == TOPIC_PAXOS and isinstance(value, AcceptorState):
            return acceptor_fault(value) or self.ring.vote_received(writer, value)
        return ""

    def remove(self, topic: str, writer: PeerName) -> None:
        """Gossip has dropped a document, because its writer has departed. Idempotent."""
        if topic == TOPIC_SPACE:
            self.advice.forget(writer)
        elif topic == TOPIC_PAXOS:
            self.ring.initial.forget(writer)
        elif topic == TOPIC_RING:
            self.ring.remove(writer)

    # Grants to other peers

    def donate(self, source: PeerName, request: SpaceRequest, now: float, needs: Needs) -> None:
        """Grants a block to a peer that has requested one, or refuses. See `Donor.answer`."""
        if request.in_use:
            self.conflicts.report(request.within, source, now)
        document = self._donor.answer(source, request, now, needs)
        if document is not None:
            self._write(document)

    @property
    def has_postponed(self) -> bool:
        """Whether requests of other peers wait for an answer."""
        return self._donor.has_postponed

    def donate_postponed(self, now: float, needs: Needs) -> None:
        """Answers the postponed requests that are due."""
        for source, request in self._donor.due(now):
            self.donate(source, request, now, needs)

    def share_surplus(self) -> bool:
        """Grants a block if a takeover has left this peer too many. Returns whether it did."""
        if not self.answered or self._held != self.ring.held():
            return False
        document = self._donor.surplus(
            self.options.default_subnet, self.answered - self.advice.leavers
        )
        if document is None:
            self.answered = frozenset()
        else:
            self._write(document)
        return document is not None

    def hand_over(self, to: PeerName) -> int:
        """Grants all blocks of this peer to `to`, with their used and quarantined addresses.
        Returns the number of addresses."""
        own, given = self.ring.own, self.ring.held()
        if own is not None and given:
            self._write(give(own, given, to, self.ring.replicas.epoch_of(to)))
        return sum(prefix.size for prefix in given)

    # Requests to other peers

    def ask(self, wanted: set[Prefix], now: float, *, recover: bool) -> None:
        """Requests blocks inside `wanted` from other peers. If `recover` is set, it also requests
        conflicting addresses from their owners."""
        if not (wanted or self.conflicts):
            if not self.block_requests.is_idle:
                self.block_requests.want(())
            return
        self.conflicts.expire(now)
        recovering = self.conflicts.due(self.ring.view if recover else None, now)
        self.block_requests.want(wanted | recovering)
        for peer, prefix in self.block_requests.ask(self._candidates.within, now):
            epoch = self.ring.replicas.epoch_of(self.me)
            request = SpaceRequest(prefix, epoch, in_use=self._is_used_by_pod(prefix))
            self._effects.append(SendMessage(peer, request))
        self.is_supplied |= self.block_requests.take_failure()
        for prefix in recovering:
            if self.block_requests.refusal(prefix) is not None:
                self.conflicts.refused(prefix, now)

    def publish_advice(self, now: float) -> None:
        """Publishes the number of free addresses, if there is a ring."""
        if self.ring.view is not None:
            self.advice.publish(self.space, self.options.default_subnet, now)

    def deadlines(self) -> list[float]:
        """Returns the times at which this pool must act even without any input."""
        initial = self.ring.initial
        needs_step = self.ring.view is None or initial.is_recorded
        found = (
            initial.deadline if needs_step else None,
            self.block_requests.deadline,
            self.advice.deadline,
        )
        return [due for due in found if due is not None] + self.conflicts.deadlines()

    def exhaustion(self) -> str:
        """Returns the reason why the default subnet has no free address. Empty if an address is
        free, or may be free on another peer.

        For other peers the result depends on the counts that they have published. Unreachable peers
        count as peers without free addresses.
        """
        view, subnet = self.ring.view, self.options.default_subnet
        if view is None or self.space.find(subnet) is not None:
            return ""
        lost = 0
        for segment in view.within(subnet):
            if segment.owner == self._peers.me:
                if segment.title is not Title.LISTED:
                    return ""  # this peer is about to list the block
            elif not self._peers.is_reachable(segment.owner):
                lost += segment.end - segment.start
            elif self.advice.free(segment.owner) != 0:
                return ""
        text = f"no free address is left in {subnet}"
        if lost:
            text += f": {lost} are owned by unreachable peers - use 'rmpeer' if they are dead"
        elif self.space.has_quarantined(subnet):
            text += f": released addresses are quarantined for {self.quarantine}"
        return text

    def available(self) -> int:
        """Returns how many addresses of the default subnet are at least free on reachable peers.

        Their counts are rounded down by up to half.
        """
        view, subnet = self.ring.view, self.options.default_subnet
        if view is None:
            return 0
        total = self.space.usable_count(subnet)
        for peer, size in view.sizes().items():
            if peer != self.me and self._peers.is_reachable(peer):
                free = self.advice.free(peer)
                total += size if free is None or free == MAX_ADVICE else free
        return min(total, subnet.size)

    def is_owned_elsewhere(self, address: Prefix) -> bool:
        """Returns whether the ring has another owner for this address of the range, or none. False
        while there is no ring."""
        view = self.ring.view
        return (
            view is not None
            and not self.space.is_held(address.address)
            and view.owner_of(address.address) != self._peers.me
        )

    def owner_label(self, address: int) -> str:
        """Returns the owner of an address, in the form for texts."""
        owner = self.ring.view.owner_of(address) if self.ring.view is not None else None
        return self._peers.label(owner) if owner is not None else "no peer"

    def _is_used_by_pod(self, prefix: Prefix) -> bool:
        # The address of the node itself does not count, because the node soon takes another one.
        holder = self.space.used.get(prefix.address) if prefix.is_host else None
        return holder is not None and holder.container_id != NODE_CONTAINER_ID

    def _write(self, document: RingDocument) -> None:
        """Publishes a new document, and stops allocating from the blocks that it grants."""
        self.ring.write(document)
        self._update_held()

    def _update_held(self) -> None:
        held = self.ring.held()
        if held == self._held:
            return
        if not self.block_requests.is_idle:
            self.block_requests.supply(subtract(held, self._held))
        self._held = held
        self.space.set_held(held)
