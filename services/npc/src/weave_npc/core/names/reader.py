"""Turns the packets of trusted resolvers into lookups, with a budget of work for each pod."""

from __future__ import annotations

import bisect
import itertools
import re
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from weave_model.metadata_services import METADATA_SERVICES
from weave_model.prefix import Prefix
from weave_npc.core.names.lookups import DELETED_PODS, Allowed, Asker, Lookup, Lookups
from weave_npc.core.names.messages import Answer, read_answer, read_question
from weave_npc.core.names.packets import Packet, Stream

# A pod may use the answers of this time at once.
BURST_S = 2
# What costs as much time as one more small answer.
_BYTES_PER_ANSWER, _NEW_ADDRESSES_PER_ANSWER = 256, 2
# The TCP connections of one pod. Beyond these limits, the one that was idle longest is not read.
_STREAMS, _STREAM_BYTES = 256, 1 << 18
# A message has room for 4,000.
_ADDRESSES_PER_ANSWER = 1000
# The most known names that stand for one question that is cut off.
_COMPLETIONS = 4
# Anyone who controls a name can point it at these. Clouds serve credentials at link-local ones.
_NEVER = METADATA_SERVICES + tuple(
    Prefix.parse(each)
    for each in (
        *("0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/4", "255.255.255.255/32"),
        *("::/127", "::ffff:0:0/96", "fe80::/10", "ff00::/8"),
    )
)


@dataclass(slots=True)
class Taught:
    """The addresses of allowed names in a packet, and those of them that were closed."""

    addresses: set[Prefix] = field(default_factory=set)
    opened: set[Prefix] = field(default_factory=set)


@dataclass(slots=True)
class _Pod:
    serial: int
    budget: float
    counted_s: float
    streams: OrderedDict[tuple[Prefix, Prefix, int], Stream] = field(default_factory=OrderedDict)


class Reader:
    """An address for which `is_inside` holds only counts for a name below `cluster_domain`.

    An address expires `grace_s` after its TTL.
    """

    def __init__(
        self,
        lookups: Lookups,
        is_inside: Callable[[Prefix], bool],
        *,
        cluster_domain: str,
        grace_s: float,
        answers_per_s: int,
    ) -> None:
        self._lookups = lookups
        self._is_inside = is_inside
        self._cluster_suffix = f".{cluster_domain}"
        self._grace_s = grace_s
        self._answers_per_s = answers_per_s
        self._pods: dict[Prefix, _Pod] = {}
        # Answers that were read, and those beyond the budget of their pod.
        self.answers = 0
        self.unread = 0
        # Addresses of allowed names that stay closed, and the last of them with its name.
        self.refused = 0
        self.last_refused: tuple[str, Prefix] | None = None

    def read(self, packet: Packet, now_s: float) -> Taught:
        """Learns from the answers that a packet completes."""
        taught = Taught()
        if (asker := self._lookups.asker(packet.pod)) is not None:
            for answer, cost in self._answers(pod := self._pod(asker, now_s), packet):
                self._learn(asker, pod, answer, cost, now_s, taught)
        return taught

    def answers_in(self, packet: Packet, now_s: float) -> list[Answer]:
        """The answers that a packet completes. Nothing is learned from them."""
        asker = self._lookups.asker(packet.pod)
        return [each for each, _ in self._answers(self._pod(asker, now_s), packet)] if asker else []

    def times(self, answer: Answer, name: str, now_s: float) -> dict[Prefix, float]:
        """When each address expires that an answer may open for a name."""
        return {
            address: now_s + ttl_s + self._grace_s
            for address, ttl_s in list(answer.ttls_s.items())[:_ADDRESSES_PER_ANSWER]
            if self._may_have(name, address)
        }

    def questions(self, starts: Iterable[bytes]) -> dict[bytes, list[str]]:
        """The names to ask for in place of unread answers whose questions begin so."""
        lists = {names for asker in self._lookups.askers.values() for names in asker.lists}
        known = {each.name for each in (*self._lookups.closed, *dict(self._lookups.times()))}
        ordered = sorted(known.union(*(names.patterns for names in lists)))

        def matters(name: str) -> bool:
            return name.endswith(self._cluster_suffix) or any(n.matches(name) for n in lists)

        found = ((each, list(filter(matters, self._completed(each, ordered)))) for each in starts)
        return {start: names for start, names in found if names and lists}

    def _completed(self, start: bytes, known: Sequence[str]) -> Iterable[str]:
        name, is_whole = read_question(start) or ("", True)
        if not is_whole:
            first = bisect.bisect_left(known, f"{name}.")
            following = known[first : first + _COMPLETIONS]
            return itertools.takewhile(lambda each: each.startswith(f"{name}."), following)
        # For `autopath`, which adds a search domain only to the questions of pods.
        search = re.fullmatch(rf"(.+)\.[^.]+\.svc{re.escape(self._cluster_suffix)}", name)
        return [name, search[1]] if search else [name]

    def learn_for_all(self, answer: Answer, now_s: float) -> None:
        """Takes an answer that an unknown pod has got. It counts against no pod's limits."""
        askers = self._lookups.askers.values()
        for name in self.names(answer):
            if any(asker.may_reach(name) for asker in askers):
                for address, until_s in self.times(answer, name, now_s).items():
                    lookup = Lookup(DELETED_PODS, name, address)
                    self._lookups.adopt([Allowed(lookup, is_open=True)], until_s)

    def forget_streams(self) -> None:
        """Packets have passed unread. Among them may be the SYN of a connection with old ports."""
        for pod in self._pods.values():
            pod.streams.clear()

    def forget_gone_pods(self) -> None:
        """Frees their memory."""
        self._pods = {key: pod for key, pod in self._pods.items() if self._lookups.asker(key)}

    def _pod(self, asker: Asker, now_s: float) -> _Pod:
        key, most = asker.addresses[0], BURST_S * self._answers_per_s
        pod, serial = self._pods.get(key), self._lookups.serial(key)
        if pod is None or pod.serial != serial:
            pod = self._pods[key] = _Pod(serial, most, now_s)
        pod.budget = min(most, pod.budget + (now_s - pod.counted_s) * self._answers_per_s)
        pod.counted_s = now_s
        return pod

    def _answers(self, pod: _Pod, packet: Packet) -> Iterator[tuple[Answer, int]]:
        """Each with what it has cost the pod."""
        for message in _messages(pod, packet):
            if pod.budget < 1:
                self.unread += 1
                continue
            self.answers += 1
            pod.budget -= (cost := 1 + len(message) // _BYTES_PER_ANSWER)
            if (answer := read_answer(message)) is not None:
                yield answer, cost

    def _learn(
        self, asker: Asker, pod: _Pod, answer: Answer, cost: int, now_s: float, taught: Taught
    ) -> None:
        names = self.names(answer)
        allowed = list(filter(asker.may_reach, names))
        # The others are for staged policies. The first target is the name that people know.
        counted = allowed or names[:1] + names[:0:-1]
        pod.budget -= (len(counted) - 1) * cost
        for name in counted:
            until_s = self.times(answer, name, now_s)
            if allowed:
                self._note(asker, name, answer, until_s, taught)
            new = self._lookups.learn(asker.addresses[0], name, until_s)
            pod.budget -= new // _NEW_ADDRESSES_PER_ANSWER

    def _note(
        self, asker: Asker, name: str, answer: Answer, until_s: dict[Prefix, float], taught: Taught
    ) -> None:
        for address in list(answer.ttls_s)[:_ADDRESSES_PER_ANSWER]:
            if address not in until_s:
                self.refused += 1
                self.last_refused = name, address
        taught.addresses.update(until_s)
        taught.opened.update(a for a in until_s if not self._lookups.is_open(asker, name, a))

    def names(self, answer: Answer) -> tuple[str, ...]:
        """The names by which a rule can allow the addresses.

        The cluster's DNS makes such chains for ExternalName Services and `autopath`. In any
        other one, the owner of the first name may have written all records.
        """
        is_of_cluster = answer.name.endswith(self._cluster_suffix)
        return (answer.name, *answer.targets) if is_of_cluster else (answer.name,)

    def _may_have(self, name: str, address: Prefix) -> bool:
        if any(block.contains(address) for block in _NEVER):
            return False
        return name.endswith(self._cluster_suffix) or not self._is_inside(address)


def _messages(pod: _Pod, packet: Packet) -> list[bytes]:
    if packet.sequence is None:
        return [packet.payload]
    key, streams = (packet.resolver, packet.pod, packet.port), pod.streams
    if packet.opens:
        streams[key] = Stream(packet.sequence)
    elif packet.resets:
        streams.pop(key, None)
    if (stream := streams.get(key)) is None:
        return []
    streams.move_to_end(key)
    messages = stream.take(packet.sequence + packet.opens, packet.payload) if packet.payload else []
    while len(streams) > _STREAMS or (
        stream.size and sum(each.size for each in streams.values()) > _STREAM_BYTES
    ):
        streams.popitem(last=False)
    return messages
