"""Lets a gateway route packets as the host would from their egress address.

The kernel chooses the route before the source NAT, so a policy rule `from ADDRESS` does not apply.
Each such rule of the host gets a copy for the marks of the entries that use the address. Answers
have the mark, too, for the reverse path filter. So a first rule keeps the routes to pods in force.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from weave_model.prefix import Family, Prefix
from weave_router.core.planner.precedence import OWN_PREFERENCE
from weave_router.core.state import MAIN_TABLE, Rule, Sysctl
from weave_router.core.underlay import DeviceAddress, SourceRule
from weave_router.features.egress.core.rules import here_mark, routed_mark

PREFERENCE = OWN_PREFERENCE + 1


def copies(
    slot: int, address: Prefix, of_host: Iterable[SourceRule], universes: Iterable[Prefix]
) -> Iterator[Rule]:
    """The rules for an entry that leaves this node from `address`. Most hosts need none."""
    fitting = [rule for rule in of_host if rule.source.contains(address)]
    own = [each for each in universes if each.family is address.family]
    for mark in (here_mark(slot), routed_mark(slot)) if fitting else ():
        yield from (Rule(PREFERENCE, MAIN_TABLE, universe, mark) for universe in own)
        preference = PREFERENCE
        for rule in fitting:
            # They keep their order, also if the host's come before ours.
            preference = max(rule.preference, preference + 1)
            yield Rule(preference, rule.table, rule.destination, mark, rule.shortest)


def switches(addresses: Collection[Prefix], devices: Iterable[DeviceAddress]) -> frozenset[Sysctl]:
    """The reverse path filter of the devices with these addresses must use the mark."""
    links = (d.link for d in devices if d.address in addresses and d.address.family is Family.IPV4)
    return frozenset(Sysctl(f"net/ipv4/conf/{link}/src_valid_mark", "1") for link in links)
