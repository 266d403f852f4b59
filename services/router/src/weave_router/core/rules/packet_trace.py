"""Finds where a packet ended, from the kernel's trace of it through the chains of nftables.

The trace shows which chain dropped a packet. Rules of iptables-legacy leave no trace. The router's
own chains at the edges of each hook show how far such a packet came.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from weave_model import trials
from weave_model.prefix import Prefix
from weave_router.core.rules.chain import drop
from weave_router.core.state import LEGACY_CHAIN, LEGACY_CHAINS, Accept

# An address with a port.
Endpoint = tuple[Prefix, int]

TABLE = "weave-trace"
# It disappears with the process that created it (Linux 5.12). Only this process can change it.
OWNED_TABLE = "weave-trace-owned"
# Before and after all other chains of a hook.
FIRST, LAST = -500, 500


class Place(enum.StrEnum):
    """How far a packet came. The values are names of the router's chains."""

    PREROUTING = "at_prerouting"
    # Shows the translated destination of packets that have no route.
    AFTER_PREROUTING = "after_prerouting"
    INPUT = "at_input"
    AFTER_INPUT = "after_input"
    FORWARD = "at_forward"
    AFTER_FORWARD = "after_forward"
    OUTPUT = "at_output"
    AFTER_OUTPUT = "after_output"
    AFTER_POSTROUTING = "after_postrouting"
    # An answer begins its way here.
    ANSWER_IN = "answer_in"
    ANSWER_OUT = "answer_out"


# Hook and priority of the chain of each place.
_CHAINS = {
    Place.PREROUTING: ("prerouting", FIRST),
    Place.AFTER_PREROUTING: ("prerouting", LAST),
    Place.INPUT: ("input", FIRST),
    Place.AFTER_INPUT: ("input", LAST),
    Place.FORWARD: ("forward", FIRST),
    Place.AFTER_FORWARD: ("forward", LAST),
    Place.OUTPUT: ("output", FIRST),
    Place.AFTER_OUTPUT: ("output", LAST),
    Place.AFTER_POSTROUTING: ("postrouting", LAST),
}
# Connection tracking recognises a packet at priority -200, so answers match only after it.
_ANSWERS = {Place.ANSWER_IN: ("prerouting", -190), Place.ANSWER_OUT: ("output", -190)}

# The chains that label a trial, by hook. They are no part of a packet's way.
LABELLING = {"trial_in": "prerouting", "trial_out": "output"}
_PRIORITY = "{:x}:{:x}".format(*divmod(trials.PRIORITY, 1 << 16))


class Verdict(enum.Enum):
    """The effect of a rule or a policy."""

    ACCEPT = "accept"
    DROP = "drop"
    JUMP = "jump"
    OTHER = "other"


@dataclass(frozen=True, slots=True)
class Step:
    """One message of a trace. `target`: the chain that a rule jumped to."""

    packet: int
    chain: Accept
    verdict: Verdict
    target: str = ""
    source: Prefix | None = None
    # Address and port. Only the first message of each chain at a hook has them.
    destination: Endpoint | None = None
    # No rule decided, so the policy of the chain did.
    is_policy: bool = False
    # The handle of the rule in its table. 0: no rule decided.
    rule: int = 0
    # The index of the device that the packet leaves by, like `destination`.
    leaves_by: int = 0

    @property
    def is_ours(self) -> bool:
        """Whether the chain belongs to the trace itself."""
        return self.chain.table in (TABLE, OWNED_TABLE)


@dataclass(slots=True)
class Journey:
    """The way of one packet through the chains."""

    # Where the trace began, and how far the packet came.
    origin: Place | None = None
    place: Place | None = None
    # The chain at a hook that dropped the packet, perhaps in a chain that it jumped to.
    dropped_by: Accept | None = None
    source: Prefix | None = None
    _callers: dict[Accept, Accept] = field(default_factory=dict)

    @property
    def left(self) -> bool:
        """Whether the packet left this node or reached its destination."""
        return self.place in (Place.AFTER_POSTROUTING, Place.AFTER_INPUT)

    def add(self, step: Step) -> None:
        """Adds the next step of this packet."""
        self.source = self.source or step.source
        if step.is_ours:
            self.place = Place(step.chain.chain)
            self.origin = self.origin or self.place
        if step.verdict is Verdict.JUMP:
            target = Accept(step.chain.family, step.chain.table, step.target)
            self._callers.setdefault(target, step.chain)
        elif step.verdict is Verdict.DROP and not step.is_ours:
            self.dropped_by = self._root(step.chain)

    def _root(self, chain: Accept) -> Accept:
        seen = {chain}
        while (caller := self._callers.get(chain)) is not None and caller not in seen:
            chain = caller
            seen.add(chain)
        return chain


def table(
    starts: Iterable[tuple[Place, str]],
    *,
    dropped: str = "",
    answers: str = "",
    trial: Sequence[str] = (),
    is_owned: bool = False,
) -> str:
    """The table that makes the kernel trace packets. `starts`: places, each with the match that
    selects packets there. `dropped`: a match for packets that end where all other chains end.
    `answers`: a match for packets of known connections. `trial`: matches for the packets of a
    trial, and then for its answers."""
    rules: dict[Place, list[str]] = {}
    lines = [_head(is_owned=is_owned)]
    if dropped:
        for end in (Place.AFTER_INPUT, Place.AFTER_POSTROUTING):
            rules[end] = [drop(dropped, "this test packet must reach no program")]
    for place, match in starts:
        rules.setdefault(place, []).append(f"{match} meta nftrace set 1")
    if answers:
        rules |= {place: [f"{answers} meta nftrace set 1"] for place in _ANSWERS}
    for name, hook in LABELLING.items() if trial else ():
        lines += [f"chain {name} {{", f"type filter hook {hook} priority -190; policy accept;"]
        lines.append(f"{trial[0]} ct label set {trials.LABEL}")
        # A DNS cache on the node turns conntrack off.
        lines += (f"{match} ct state untracked meta priority set {_PRIORITY}" for match in trial)
        lines.append("}")
    for place, (hook, priority) in (_CHAINS | (_ANSWERS if answers else {})).items():
        lines.append(f"chain {place} {{")
        lines.append(f"type filter hook {hook} priority {priority}; policy accept;")
        lines += [*rules.get(place, []), "}"]
    return "\n".join([*lines, "}"]) + "\n"


def _head(*, is_owned: bool) -> str:
    return f"table inet {OWNED_TABLE} {{ flags owner;" if is_owned else f"table inet {TABLE} {{"


def journeys(steps: Iterable[Step]) -> list[Journey]:
    """The packets of a trace, in order of arrival."""
    by_packet: dict[int, Journey] = {}
    for step in steps:
        by_packet.setdefault(step.packet, Journey()).add(step)
    return list(by_packet.values())


def names(chains: Iterable[Accept]) -> str:
    """The names of chains as text."""
    return ", ".join(sorted(f"{c.family} {c.table} {c.chain}" for c in chains))


def culprit(journey: Journey) -> Accept | None:
    """The chain that stopped a packet. None: no rule stopped it.

    A packet may disappear among the forward chains without a trace. Then something outside nftables
    dropped it. Unless the host is very unusual, that is iptables-legacy.
    """
    if journey.dropped_by is not None:
        return journey.dropped_by
    if journey.place is not Place.FORWARD:
        return None
    return LEGACY_CHAINS[journey.source.family] if journey.source else LEGACY_CHAIN
