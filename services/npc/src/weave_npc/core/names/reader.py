"""Turns the packets of trusted resolvers into lookups, with a budget of work for each pod."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field

from weave_model.metadata_services import METADATA_SERVICES
from weave_model.prefix import Prefix
from weave_npc.core.names.lookups import Asker, Lookups
from weave_npc.core.names.messages import read_answer
from weave_npc.core.names.packets import Packet, Stream

# A pod may use the answers of this time at once.
BURST_S = 2
# What costs as much time as one more small answer.
_BYTES_PER_ANSWER, _NEW_ADDRESSES_PER_ANSWER = 256, 2
# The TCP connections of one pod. Beyond these limits, the one that was idle longest is not read.
_STREAMS, _STREAM_BYTES = 256, 1 << 18
# A message has room for 4,000.
_ADDRESSES_PER_ANSWER = 1000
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
            pod = self._pod(asker, now_s)
            for message in _messages(pod, packet):
                self._learn(asker, pod, message, now_s, taught)
        return taught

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

    def _learn(self, asker: Asker, pod: _Pod, message: bytes, now_s: float, taught: Taught) -> None:
        if pod.budget < 1:
            self.unread += 1
            return
        self.answers += 1
        pod.budget -= 1 + len(message) // _BYTES_PER_ANSWER
        answer = read_answer(message)
        if answer is None:
            return
        name, is_allowed = answer.name, asker.may_reach(answer.name)
        until_s = {}
        for address, ttl_s in list(answer.ttls_s.items())[:_ADDRESSES_PER_ANSWER]:
            if self._may_have(name, address):
                until_s[address] = now_s + ttl_s + self._grace_s
            elif is_allowed:
                self.refused += 1
                self.last_refused = name, address
        if is_allowed:
            taught.addresses.update(until_s)
            taught.opened.update(a for a in until_s if not self._lookups.is_open(asker, name, a))
        new = self._lookups.learn(asker.addresses[0], name, until_s)
        pod.budget -= new // _NEW_ADDRESSES_PER_ANSWER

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
