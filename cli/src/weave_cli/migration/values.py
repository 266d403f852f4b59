"""The chart values with which weave-net runs beside the old network. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from weave_cli.console.failure import Unusable
from weave_kubernetes.objects import joined
from weave_kubernetes.old_networks.form import Settings
from weave_kubernetes.survey import Survey, prefixes
from weave_model.prefix import Prefix, intersect, overlap

_PRIVATE = prefixes("10.0.0.0/8,100.64.0.0/10,172.16.0.0/12,192.168.0.0/16,fc00::/7")
_ELSEWHERE = prefixes("10.48.0.0/12,10.244.0.0/16,100.80.0.0/12,172.24.0.0/14,fd57:32::/48")
_NEIGHBOURS = 7


def chart_values(old: Settings, ranges: Sequence[Prefix]) -> dict[str, object]:
    """The content of a values file."""
    values: dict[str, object] = {
        "migration": {"from": joined(old.ranges), **old.migration_values},
        "ipam": {"ranges": list(map(str, ranges))},
        **old.values,
        "mtu": new_mtu(old),
        "encryption": "on" if _encrypts(old) else "off",
    }
    if old.routes_without_tunnel:
        values["direct"] = True
    return values


def new_mtu(old: Settings) -> int:
    """0 is automatic. WireGuard needs more room than the ESP of Weave Net."""
    return 0 if _encrypts(old) else old.mtu


def new_ranges(
    old: Sequence[Prefix], wanted: tuple[Prefix, ...], survey: Survey
) -> tuple[Prefix, ...]:
    """`wanted`, or a free range for each old one. Raises Unusable."""
    users = {
        "the old network": list(old),
        "Services": [*survey.service_cidrs, *survey.service_addresses],
        "Nodes": list(survey.node_addresses),
    }
    for user, used in users.items():
        if shared := intersect(wanted, used):
            raise Unusable(f"the range {joined(wanted)} overlaps {user}: {shared[0]}")
    families = {each.family for each in wanted}
    if len(families) < len(wanted):
        raise Unusable(f"{joined(wanted)}: give at most one range for each family")
    taken = [each for used in users.values() for each in used]
    return (*wanted, *(_free(each, taken) for each in old if each.family not in families))


def covering(ranges: Sequence[Prefix], survey: Survey) -> list[Prefix]:
    """A clusterCIDR for kube-proxy. Empty if it would contain Nodes or public addresses."""
    found = []
    for family in sorted({each.family for each in ranges}):
        parts = [each for each in ranges if each.family is family]
        cidr = parts[0]
        while not all(map(cidr.contains, parts)):
            cidr = cidr.parent()
        found.append(cidr)
    is_safe = all(map(_is_private, found)) and not overlap(found, survey.node_addresses)
    return found if is_safe else []


def _encrypts(old: Settings) -> bool:
    """Another underlay may be a VPN, and the new tunnel does not take it."""
    return old.encrypts or (bool(old.own_underlay) and not old.routes_without_tunnel)


def _free(old: Prefix, taken: Sequence[Prefix]) -> Prefix:
    for each in _candidates(old):
        if _is_private(each) and not overlap([each], taken):
            return each
    raise Unusable(f"found no free range to replace {old}: give one with --range")


def _candidates(old: Prefix) -> Iterator[Prefix]:
    """The nearest come first, because kube-proxy takes only one CIDR for both networks."""
    for step in range(1, min(_NEIGHBOURS + 1, 1 << old.length)):
        yield Prefix(old.family, old.address ^ step * old.size, old.length)
    yield from (each for each in _ELSEWHERE if each.family is old.family)


def _is_private(cidr: Prefix) -> bool:
    return any(each.contains(cidr) for each in _PRIVATE)
