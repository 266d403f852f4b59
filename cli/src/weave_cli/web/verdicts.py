"""Asks npc what the policies say about all pairs of pods of two workloads."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import product

from weave_cli.web.model import Pod
from weave_cli.web.source import Source
from weave_client import NotFound, ServiceError

# It stands in a list of pods, and has both families.
OUTSIDE = Pod("outside", ())


@dataclass(frozen=True, slots=True)
class Example:
    """What npc says about one pair. The ends are words for `weave why`."""

    source: str
    destination: str
    is_allowed: bool
    reasons: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Cell:
    """The verdict for all pairs of distinct pods, in each address family that they share."""

    # None: they differ, or `doubt` says why there is no verdict.
    is_allowed: bool | None
    is_partial: bool = False
    doubt: str = ""
    # At most one denied pair, and then one allowed pair.
    examples: tuple[Example, ...] = ()
    # Not so from a single pod to itself.
    has_pairs: bool = True


class _Unknown(Exception):
    """A pair has no verdict. The text says why."""


class Judge:
    """Asks as many questions as the source allows. After a fault of npc it asks no more."""

    def __init__(self, source: Source, port: int) -> None:
        self._source = source
        self._port = port
        self._fault = ""
        self._left = source.most_verdicts

    async def cell(self, sources: Sequence[Pod], destinations: Sequence[Pod]) -> Cell:
        """Returns the verdict for two lists of pods."""
        found: dict[bool, Example] = {}
        try:
            for ones, others in _alike_ends(sources, destinations):
                await self._compare(ones, others, found)
                if len(found) > 1:
                    return Cell(None, is_partial=True, examples=(found[False], found[True]))
        except _Unknown as error:
            return Cell(None, doubt=str(error), examples=tuple(found.values()))
        if not found:
            return Cell(None, doubt="there are no two pods of one family", has_pairs=False)
        [example] = found.values()
        return Cell(example.is_allowed, examples=(example,))

    async def _compare(
        self, ones: Sequence[str], others: Sequence[str], found: dict[bool, Example]
    ) -> None:
        """The pods of each side differ only by their addresses, which an ipBlock can tell apart.

        So egress depends only on the destination, and ingress only on the source. One question for
        each pod then shows whether any pair is denied, and which pair may be allowed.
        """
        admitted, reached = [], []
        for at in range(max(len(ones), len(others))):
            one, other = ones[at % len(ones)], others[(at + 1) % len(others)]
            if len(found) > 1:
                return
            if one == other:
                continue
            refusing = await self._ask(one, other, found)
            admitted += [one] * ("ingress" not in refusing)
            reached += [other] * ("egress" not in refusing)
        if True not in found:
            for one, other in product(admitted, reached):
                if one != other and not await self._ask(one, other, found):
                    return

    async def _ask(self, one: str, other: str, found: dict[bool, Example]) -> set[str]:
        """Returns the directions that deny. Raises _Unknown."""
        if self._fault or not self._left:
            raise _Unknown(self._fault or "there are too many pods to ask npc about each")
        self._left -= 1
        try:
            verdict = await self._source.verdict(one, other, self._port)
        except NotFound as error:
            raise _Unknown(str(error)) from error
        except ServiceError as error:
            self._fault = str(error)
            raise _Unknown(self._fault) from error
        # Each pod has a decision, and npc takes any other address for one outside.
        if len(verdict.decisions) < sum(end != OUTSIDE.name for end in (one, other)):
            raise _Unknown(f"npc does not know the pods of {verdict.connection} yet")
        reasons = tuple(each.reason for each in verdict.decisions)
        found.setdefault(verdict.is_allowed, Example(one, other, verdict.is_allowed, reasons))
        return {each.direction for each in verdict.decisions if not each.is_allowed}


def _alike_ends(
    sources: Sequence[Pod], destinations: Sequence[Pod]
) -> Iterator[tuple[list[str], list[str]]]:
    for is_ipv6 in (False, True):
        yield from product(_alike(sources, is_ipv6=is_ipv6), _alike(destinations, is_ipv6=is_ipv6))


def _alike(pods: Sequence[Pod], *, is_ipv6: bool) -> list[list[str]]:
    """Groups the pods of one family by all else that a policy can see of them."""
    groups: defaultdict[object, list[str]] = defaultdict(list)
    for pod in pods:
        own = [each for each in pod.addresses if (":" in each) == is_ipv6]
        # For npc, a name means the IPv4 address, if the pod has one.
        word = own[0] if own and is_ipv6 and len(own) < len(pod.addresses) else pod.name
        if own or pod is OUTSIDE:
            groups[frozenset(pod.labels.items()), pod.ports].append(word)
    return list(groups.values())
