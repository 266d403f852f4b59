"""Which ranges fit a cluster, and what does not fit. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping

from weave_kubernetes.survey import Survey
from weave_model.errors import StartError
from weave_model.footprint import FOOTPRINT
from weave_model.prefix import Family, Prefix, intersect, overlap, subtract
from weave_model.usable import DEFAULT_RANGE, parse_range
from weave_runtime.filesystem.cluster_ranges import USUAL_API_PORT, ClusterRanges, Mismatch

_OTHERS = ("10.48.0.0/12", "10.244.0.0/16", "172.24.0.0/14", "100.80.0.0/12")
DEFAULTS = (DEFAULT_RANGE, *map(Prefix.parse, (*_OTHERS, "fd00:32::/48", "fd57:32::/48")))
# The usual prefix lengths, for a CIDR of which only parts are visible.
_POD_LENGTH = {Family.IPV4: 16, Family.IPV6: 56}
_SERVICE_LENGTH = {Family.IPV4: 16, Family.IPV6: 112}
# How many names one text contains.
_NAMES = 5


def first_ranges(
    survey: Survey, weight: Callable[[Prefix], int] = lambda _: 0
) -> tuple[Prefix, ...]:
    """The ranges of a first install. Raises StartError if none is free.

    Without a pod CIDR in the cluster, it takes the free default with the least `weight`.
    """
    services = survey.service_cidrs or _around(survey.service_addresses, _SERVICE_LENGTH)
    taken = (*services, *survey.node_addresses)
    wanted = _pod_cidrs(survey)
    families = {each.family for each in wanted} or {min(services, default=DEFAULT_RANGE).family}
    free = [each for each in wanted if _is_usable(each, survey)]
    free += [each for each in sorted(DEFAULTS, key=weight) if not overlap([each], taken)]
    chosen = {each.family: each for each in reversed(free) if each.family in families}
    if chosen.keys() != families:
        raise StartError(
            "all default ranges for pods overlap Services or Nodes: set ipam.ranges (IPALLOC_RANGE)"
        )
    return tuple(sorted(chosen.values()))


def is_free_choice(survey: Survey) -> bool:
    """Whether a first install takes a default, because the cluster has no usable pod CIDR."""
    return not set(first_ranges(survey)) <= set(_pod_cidrs(survey))


def compare(
    ranges: tuple[Prefix, ...],
    survey: Survey,
    pods: Mapping[str, tuple[Prefix, ...]],
    old: tuple[Prefix, ...] = (),
) -> ClusterRanges:
    """Finds the addresses of Services in `ranges`, and all mismatches. `pods` are this node's.

    `old`: the ranges of the other network during a migration.
    """
    used = (*ranges, *old)
    cidrs = survey.service_cidrs or _around(survey.service_addresses, _SERVICE_LENGTH)
    # A CIDR that contains a whole range would leave no address for pods.
    inner = [cidr for cidr in cidrs if not any(map(cidr.contains, ranges))]
    services = tuple(intersect(ranges, (*inner, *survey.service_addresses)))
    warnings: list[Mismatch] = [("cluster-range", text) for text in _masquerades(used, survey)]
    if shared := [cidr for cidr in survey.service_cidrs or services if overlap([cidr], ranges)]:
        text = f"Services use {_some(shared)}, which overlaps the pod range {joined(ranges)}. "
        text += (
            "A new Service may get the address of a pod. "
            if subtract(shared, services)
            else "New pods get no address there. "
        )
        if names := [name for name, held in pods.items() if overlap(held, services)]:
            text += f"Create these pods again: {_some(names)}. "
        text += "To end the overlap, install weave-net again with other ipam.ranges"
        warnings.append(("service-overlap", text))
    if names := [f"{n} ({joined(held)})" for n, held in pods.items() if subtract(held, used)]:
        text = (
            f"Pods have addresses outside the range {joined(ranges)}: {_some(names)}. "
            "They are on another network: create them again"
        )
        warnings.append(("pod-outside-range", text))
    api_ports = survey.api_ports or (USUAL_API_PORT,)
    return ClusterRanges(ranges, services, tuple(warnings), api_ports=api_ports)


def contradicts(recorded: Collection[Prefix], used: Collection[Prefix]) -> bool:
    """Whether nodes with these two ranges cannot be in one mesh. A wider range is no obstacle."""
    pairs = [(one, other) for one in recorded for other in used if one.family is other.family]
    return not pairs or not all(one.overlaps(other) for one, other in pairs)


def joined(ranges: Iterable[Prefix]) -> str:
    """The form of IPALLOC_RANGE and of clusterCIDR."""
    return ",".join(map(str, ranges))


def _pod_cidrs(survey: Survey) -> tuple[Prefix, ...]:
    services = survey.service_cidrs or _around(survey.service_addresses, _SERVICE_LENGTH)
    return (*survey.pod_cidrs, *_around(survey.slices, _POD_LENGTH, services))


def _masquerades(ranges: tuple[Prefix, ...], survey: Survey) -> Iterator[str]:
    harm = "pods that call a Service, and policies then see a node as the client"
    ours = joined(ranges)
    cover = joined(_around(ranges, dict.fromkeys(Family, 128)))
    remedy = f"Set kube-proxy's clusterCIDR to {cover}, and restart it"
    if survey.masquerades_all:
        yield f"kube-proxy has masqueradeAll, so it masquerades {harm}. Set it to false"
    if (mode := survey.detect_local_mode) in ("NodeCIDR", "BridgeInterface"):
        yield (
            f"kube-proxy has detectLocalMode {mode}, so it masquerades {harm}. "
            f"Use the mode ClusterCIDR. {remedy}"
        )
    elif mode == "InterfaceNamePrefix":
        links, given = FOOTPRINT.pod_link_prefix, survey.interface_prefix
        if not (given and links.startswith(given)):
            yield (
                f"kube-proxy knows pods by the interface prefix {given!r}, so it masquerades "
                f"{harm}. Set its detectLocal.interfaceNamePrefix to {links}, and restart it"
            )
    elif survey.proxy_cidrs is not None:
        if _exceeds(ranges, survey.proxy_cidrs):
            theirs = joined(survey.proxy_cidrs)
            yield f"kube-proxy has clusterCIDR {theirs}, so it masquerades {harm}. {remedy}"
    elif _exceeds(ranges, survey.pod_cidrs) or (
        not survey.pod_cidrs and _exceeds(survey.slices, ranges)
    ):
        theirs = joined(survey.pod_cidrs or _around(survey.slices, _POD_LENGTH))
        yield (
            f"The cluster has the pod CIDR {theirs}, but pods use {ours}. "
            f"If kube-proxy has that CIDR, it masquerades {harm}. {remedy}"
        )


def _exceeds(inner: Iterable[Prefix], outer: Collection[Prefix]) -> bool:
    """Compares only the families that `outer` has."""
    return any(rest.family is each.family for rest in subtract(inner, outer) for each in outer)


def _around(
    parts: Collection[Prefix], lengths: Mapping[Family, int], avoided: Collection[Prefix] = ()
) -> tuple[Prefix, ...]:
    """For each family a CIDR with all `parts`. It has at least the usual size, if that is free."""
    found = []
    for family in Family:
        if own := [part for part in parts if part.family is family]:
            cidr = min(own)
            while not all(map(cidr.contains, own)) or (
                cidr.length > lengths[family] and not overlap([cidr.parent()], avoided)
            ):
                cidr = cidr.parent()
            found.append(cidr)
    return tuple(found)


def _is_usable(cidr: Prefix, survey: Survey) -> bool:
    try:
        parse_range(str(cidr))
    except ValueError:
        return False
    is_for_services = any(each.contains(cidr) for each in survey.service_cidrs)
    return not is_for_services and not overlap([cidr], survey.node_addresses)


def _some(items: Collection[object]) -> str:
    more = f" and {len(items) - _NAMES} more" if len(items) > _NAMES else ""
    return ", ".join(sorted(map(str, items))[:_NAMES]) + more
