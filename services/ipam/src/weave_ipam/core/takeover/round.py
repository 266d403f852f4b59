"""One claim of this peer, and the answers to it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from weave_ipam.core.values.documents import Acknowledgement, Registration
from weave_model.peer import PeerName
from weave_model.prefix import Prefix, intersect, subtract
from weave_model.ring import Claim

# The interval between two questions to a peer that has not answered.
ASK_AGAIN_S = 1.0
# The interval between two reads of the fence of an awaited peer. Its life may have ended.
LOOK_AGAIN_S = 10.0
# A reachable peer counts as silent if it has not answered after this time.
SILENT_S = 10.0


@dataclass(slots=True)
class Round:
    """One claim, and the answers to it. `free` is the part that no other peer owns, as far as this
    peer knows."""

    claim: Claim
    began: float
    # The value of `Lives.changes` when the claim began. If another life ends, the claim begins
    # again. None: it must begin again anyway.
    lives: int | None
    free: list[Prefix]
    # The stamps in the documents of the other peers when the claim began.
    stamps: Mapping[PeerName, int | None]
    answers: dict[PeerName, Acknowledgement] = field(default_factory=dict)
    asked_at: float = -1.0
    looked_at: float = 0.0
    is_overdue: bool = False
    # Whether this peer must record its holdings with this claim now.
    needs_record: bool = False
    # Whether Coordination has had such a record. Only then does this peer ask the others: one that
    # answers may lose the document with the claim, and then pass this peer by its holdings.
    is_recorded: bool = False
    # Whether the next record shall end the claim, and whether one began after the last answer.
    wants_last_record: bool = False
    is_recording: bool = False
    # The registrations that Coordination had after that record. None until it has answered.
    returns: Mapping[PeerName, Registration] | None = None
    # The removed peers whose fence Coordination still had after that answer.
    fenced: set[PeerName] = field(default_factory=set)

    def acknowledge(self, source: PeerName, message: Acknowledgement) -> None:
        """Takes an answer to this claim, and leaves out the parts with a living owner.

        Before its answer, the peer may have passed a block on to a silent one. So holdings count
        only if they were read after the last answer.
        """
        if message.number == self.claim.number:
            if message != self.answers.get(source):
                self.returns, self.is_recording = None, False
                self.fenced.clear()
            self.free = subtract(self.free, message.owned)
            self.answers[source] = message

    def rival(self, prefixes: Iterable[Prefix], *, wins: bool) -> list[Prefix]:
        """Another peer claims `prefixes`. Returns the space that it must leave out."""
        if not wins:
            self.free = subtract(self.free, prefixes)
        return self.free if wins else []

    def contested(self, own: Iterable[Prefix]) -> list[Prefix]:
        """Returns the addresses that pods of two peers use, as far as these peers know. `own` are
        those of this peer's pods. One of the pods may have ended, but this peer cannot know which
        one. So no peer gets these addresses before one of the two has released them."""
        used = list(own)
        contested: list[Prefix] = []
        for answer in self.answers.values():
            contested += intersect(used, answer.used)
            used += answer.used
        return contested

    def want_record(self, *, is_last: bool) -> None:
        """Makes the recorder write the holdings with this claim."""
        self.needs_record, self.wants_last_record = True, is_last

    def record_begins(self) -> None:
        """The recorder has begun that write."""
        self.needs_record, self.is_recording = False, self.wants_last_record

    def returned(self, registered: Mapping[PeerName, Registration]) -> None:
        """Takes the registrations that were read after a record of this claim."""
        self.is_recorded, self.asked_at, self.needs_record = True, -1.0, False
        if self.is_recording:
            self.returns = registered

    def fence_read(self, peer: PeerName, *, is_old: bool) -> None:
        """Confirms a fence that was there before the claim. Otherwise the claim begins again."""
        if is_old:
            self.fenced.add(peer)
        else:
            self.restart()

    def restart(self) -> None:
        """Makes the next `step` begin the claim again."""
        self.lives = None

    def may_ask(self, now: float) -> bool:
        """Returns whether the next questions are due. Then the caller must ask them."""
        is_due = now >= self.asked_at + ASK_AGAIN_S
        if is_due:
            self.asked_at = now
        return is_due

    def may_look(self, now: float) -> bool:
        """Returns whether the caller must read the fences of awaited peers now."""
        is_due = now >= self.looked_at + LOOK_AGAIN_S
        if is_due:
            self.looked_at = now
        return is_due
