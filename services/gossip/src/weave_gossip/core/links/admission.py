"""Judges a Hello: checks 1 to 6 of docs/adr/0001, in the order given there.

The shell has already checked the connection: magic, protocol range, cluster id, secret and greeting
digest. The checks here need to know the other links: self, name collision, stale incarnation,
duplicate, universe, limit.

Two processes may use one name. A restarted peer looks the same as a copy of its machine. So a new
process is not accepted while the old one answers:

1. The old process is pinged, and the new one is told to try again.
2. If the old process does not answer within `CHALLENGE_S`, its link is closed. It was a restart.
3. If it answers, two machines use one name. The new one is refused with NAME_COLLISION.

A process that restarts normally closes its old sockets, so this does not delay it.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from weave_gossip.core.facts import WIDENED
from weave_gossip.core.messages import Hello, Refusal, RefusalCode, describe_collision
from weave_model.peer import PeerName

# Longer than the stalls of 2 s that busy machines show. Shorter than the 7 s after which a silent
# link is closed anyway.
CHALLENGE_S = 3.0
SELF_REASON = "cannot connect to ourself"


class Liveness(Enum):
    """What is known about the process at the other end of the current link."""

    UNKNOWN = "unknown"
    # It answered a ping that was sent after another process said Hello under its name.
    ANSWERED = "answered"


@dataclass(frozen=True, slots=True)
class PresentLink:
    """The link that this peer already has to the peer of that name."""

    incarnation: int
    instance: bytes
    nickname: str
    # The key that the process proved.
    key: bytes
    # (link epoch, name of the dialler): of two links between one pair the higher stays.
    precedence: tuple[int, PeerName]
    liveness: Liveness = Liveness.UNKNOWN


@dataclass(frozen=True, slots=True)
class Judgement:
    """The result of the checks."""

    # None: the link is accepted.
    refusal: Refusal | None = None
    # Ping the current link, and close it if there is no answer.
    challenge: bool = False


def judge_hello(
    *,
    own: Hello,
    theirs: Hello,
    precedence: tuple[int, PeerName],
    present: PresentLink | None,
    has_room: bool,
    connection_limit: int,
) -> Judgement:
    """Applies the checks in order.

    The result depends only on the arguments. So both sides agree about self, duplicates and
    universes.
    """
    refusal = _check_self(own, theirs)
    if refusal is not None:
        return Judgement(refusal)
    if present is not None:
        judgement = _check_lives(theirs, precedence, present)
        if judgement is not None:
            return judgement
    refusal = _check_universes(own, theirs)
    if refusal is not None:
        return Judgement(refusal)
    if present is None and not has_room:
        return Judgement(
            Refusal(RefusalCode.LIMIT, f"Connection limit reached ({connection_limit})")
        )
    return Judgement()


def _check_self(own: Hello, theirs: Hello) -> Refusal | None:
    if theirs.name != own.name:
        return None
    if theirs.instance == own.instance:
        return Refusal(RefusalCode.SELF, SELF_REASON)
    return Refusal(
        RefusalCode.NAME_COLLISION, describe_collision(own.name, own.nickname, theirs.nickname)
    )


def _check_lives(
    theirs: Hello, precedence: tuple[int, PeerName], present: PresentLink
) -> Judgement | None:
    # All members know the instance of each peer. Only the key proves that it is the same process.
    if (theirs.instance, theirs.key) == (present.instance, present.key):
        if precedence <= present.precedence:
            return Judgement(
                Refusal(
                    RefusalCode.DUPLICATE,
                    f"Multiple connections to {theirs.name}({theirs.nickname})",
                )
            )
        return None
    if present.liveness is Liveness.ANSWERED:
        reason = describe_collision(theirs.name, present.nickname, theirs.nickname)
        return Judgement(Refusal(RefusalCode.NAME_COLLISION, reason))
    if theirs.incarnation < present.incarnation:
        reason = (
            f"{theirs.name} is known in incarnation {present.incarnation}, "
            f"which is newer than {theirs.incarnation}"
        )
        return Judgement(Refusal(RefusalCode.STALE_INCARNATION, reason), challenge=True)
    reason = f"{theirs.name} still has a link of an earlier process; try again when that has ended"
    return Judgement(Refusal(RefusalCode.DUPLICATE, reason), challenge=True)


def _check_universes(own: Hello, theirs: Hello) -> Refusal | None:
    for mine in own.universes:
        for other in theirs.universes:
            if WIDENED + other in own.features or WIDENED + mine in theirs.features:
                continue
            if (":" in mine) == (":" in other) and mine != other:
                reason = (
                    f"another address range: {theirs.name}({theirs.nickname}) has {other}, "
                    f"{own.name}({own.nickname}) has {mine}"
                )
                return Refusal(RefusalCode.UNIVERSE, reason)
    return None
