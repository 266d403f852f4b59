"""The names for which recorded pods have got addresses. They open nothing by themselves.

A client may keep an address for days, so a name outlasts its TTL here. It stays until its pod ends,
or until a limit takes what the pod has used least recently.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain

from weave_model.prefix import Prefix
from weave_npc.core.cluster.world import World
from weave_npc.core.names.lookups import Allowed, Asker, Limits, Lookups
from weave_npc.core.names.messages import Answer
from weave_npc.core.names.packets import Packet
from weave_npc.core.names.reader import Reader
from weave_policy.facts import Pod

LIMITS = Limits(names=1000, addresses=2000, node_addresses=20_000)
# Of one pod and address, such as that of a CDN.
MOST_NAMES = 20
# The kernel copies fewer.
_ANSWERS_PER_S = 5000
# The time of a lookup over TCP. The copy of a SYN can be lost, and then bytes that the pod has
# chosen could pass for an answer of an earlier connection. So no policy takes these over.
_UNSURE = -1.0
# The uid of a pod, a name, its address, and whether a policy may take it over.
Learned = tuple[str, str, Prefix, bool]


class RecordedNames:
    """Apart from `world.lookups`, which decide what policies open and cut."""

    def __init__(self, world: World, cluster_domain: str, grace_s: float = 0) -> None:
        self._world = world
        self._suffix = f".{cluster_domain}"
        self._lookups = Lookups(LIMITS)
        self.reader = Reader(
            self._lookups,
            world.is_inside,
            cluster_domain=cluster_domain,
            grace_s=grace_s,
            answers_per_s=_ANSWERS_PER_S,
        )
        # By the first address of each pod.
        self.uids: dict[Prefix, str] = {}

    def read(self, pod: Pod, packet: Packet, now_s: float) -> list[Learned]:
        """Takes a packet of a trusted resolver to this pod, and returns what may be new."""
        self._admit(pod)
        found, is_sure = list[Learned](), packet.sequence is None
        for answer in self.reader.answers_in(packet, now_s):
            name = self._name(packet.pod, answer)
            times = self.reader.times(answer, name, now_s)
            outside = {
                each: until_s if is_sure else _UNSURE
                for each, until_s in times.items()
                if not self._world.is_inside(each)
            }
            if self._lookups.learn(packet.pod, name, outside):
                found += ((pod.uid, name, each, is_sure) for each in outside)
        return found

    def restore(self, pod: Pod, name: str, address: Prefix, *, is_sure: bool) -> None:
        """Takes what an earlier run has read."""
        self._admit(pod)
        self._lookups.learn(pod.addresses[0], name, {address: 0 if is_sure else _UNSURE})

    def used(self, pod: Prefix, address: Prefix) -> list[str]:
        """The names of a connection, the newest first. A limit now takes them last."""
        names = self._lookups.names_of(pod, address)[:MOST_NAMES]
        for name in reversed(names):
            self._lookups.learn(pod, name, {address: _UNSURE})
        return names

    def of_pod(self, pod: Pod, now_s: float) -> list[tuple[Allowed, float]]:
        """Its lookups with their ends, as a policy would have them if it had read the answers."""
        is_known = self.uids.get(pod.addresses[0]) == pod.uid
        found = self._lookups.lookups_of(pod.addresses[0]) if is_known else ()
        return [
            (Allowed(lookup, until_s > now_s), until_s)
            for lookup, until_s in found
            if until_s != _UNSURE
        ]

    def __iter__(self) -> Iterator[Learned]:
        for pod, uid in self.uids.items():
            for (_, name, address), until_s in self._lookups.lookups_of(pod):
                yield uid, name, address, until_s != _UNSURE

    def forget(self, pods: Iterable[Prefix]) -> None:
        """Forgets the pods with these first addresses."""
        for address in pods:
            if asker := self._lookups.asker(address):
                self._lookups.remove_asker(asker)
            self.uids.pop(address, None)
        self.reader.forget_gone_pods()

    def _admit(self, pod: Pod) -> None:
        first = pod.addresses[0]
        if self.uids.get(first) != pod.uid or self._lookups.asker(first) is None:
            self.forget([first])
            self.uids[first] = pod.uid
            self._lookups.put_asker(Asker(pod.addresses))

    def _name(self, pod: Prefix, answer: Answer) -> str:
        """The one that a policy lists, or else should list. That is the question, unless the
        cluster's DNS has led it out of the cluster's domain."""
        names, asker = self.reader.names(answer), self._world.lookups.asker(pod)
        listed = filter(asker.may_reach, names) if asker else ()
        outside = (each for each in names if not each.endswith(self._suffix))
        return next(chain(listed, outside), answer.name)
