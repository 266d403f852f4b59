"""Counts where the connections go that a staged policy would block, to write an allow list from."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from weave_model.prefix import format_address
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.explain import end_name
from weave_npc.core.verdicts.verdict import Flow, matches_port
from weave_policy.facts import Protocol
from weave_policy.policy import Names, Policy

# With a name, and as many without one. So a scan of addresses displaces no name.
MAX_DESTINATIONS = 1000
# Of one connection. A pod can look up a thousand names that have the same address.
_MAX_NAMES = 10


class Destination(NamedTuple):
    """It has either `domain`, or `other`: an address, a node or the pods of a namespace."""

    domain: str
    other: str
    protocol: Protocol | None
    port: int


class StagedDestinations:
    """Those of one policy."""

    def __init__(self) -> None:
        self.left_out = 0
        self._counts: Counter[Destination] = Counter()
        # The latest connection to each, and the version of the policy that would block it.
        self._latest: dict[Destination, tuple[Flow, Policy]] = {}
        self._with_name: Counter[bool] = Counter()

    def add(self, world: World, flow: Flow, policy: Policy) -> None:
        """Counts a connection, for each name that its pod has looked up for the address."""
        is_missing = False
        for each in _destinations(world, flow):
            if each not in self._counts:
                if self._with_name[bool(each.domain)] == MAX_DESTINATIONS:
                    is_missing = True
                    continue
                self._with_name[bool(each.domain)] += 1
            self._counts[each] += 1
            self._latest[each] = flow, policy
        self.left_out += is_missing

    def listed(self, policy: Policy) -> list[tuple[Destination, int]]:
        """Each with its connections. Forgets the names that the policy has come to list since."""
        for each, (flow, then) in list(self._latest.items()):
            if each.domain and then != policy and _lists(policy, each.domain, flow):
                del self._counts[each], self._latest[each]
                self._with_name[True] -= 1
        return list(self._counts.items())


def _destinations(world: World, flow: Flow) -> Iterator[Destination]:
    address, traffic = flow.destination, (flow.protocol, flow.port)
    if names := world.lookups.names_of(flow.source, address):
        yield from (Destination(name, "", *traffic) for name in names[:_MAX_NAMES])
    elif pods := world.pods_at(address):
        yield Destination("", f"pods of {pods[0].key.namespace}", *traffic)
    else:
        other = end_name(world, address) or format_address(address.family, address.address)
        yield Destination("", other, *traffic)


def _lists(policy: Policy, name: str, flow: Flow) -> bool:
    return any(
        isinstance(peer, Names) and peer.matches(name) and matches_port(rule, flow, None)
        for rule in policy.egress or ()
        for peer in rule.peers or ()
    )
