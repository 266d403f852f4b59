"""The steps that keep networks apart on purpose: isolated subnets, and the closed plain host."""

from __future__ import annotations

from collections.abc import Iterator

from weave_cli.diagnosis.why.facts import Case, End, Place
from weave_cli.diagnosis.why.steps import Step, stops
from weave_model.prefix import Prefix
from weave_model.subnets import subnets_of

_PART = "network"
_CONTAINERS = (Place.POD, Place.REMOTE_POD)


def steps(case: Case) -> Iterator[Step]:
    """Nothing if the ends may talk."""
    for end, other in (case.ends, case.ends[::-1]):
        subnet = _subnet(end)
        if subnet and not subnet.contains(other.address) and _is_kept_out(case, other, end):
            text = f"{end} is in the isolated subnet {subnet}, and {other} is not"
            yield stops(_PART, text, f"Attach both to it: `weave attach net:{subnet} CONTAINER`")
            return
    if _is_closed(case):
        text = f"{case.source} reaches {case.destination} only through a published port"
        advice = "Publish the port, or list the client's network in WEAVE_NON_MASQUERADE_CIDRS"
        yield stops(_PART, text, advice)


def _subnet(end: End) -> Prefix | None:
    subnets = subnets_of(end.item.attachment.key.network) if end.item else ()
    return next((each for each in subnets if each.family is end.address.family), None)


def _is_kept_out(case: Case, other: End, member: End) -> bool:
    """A member reaches all hosts, but only its own host reaches the member."""
    is_other_host = other.place in (Place.NODE, Place.REMOTE_NODE) and other.peer != member.peer
    return other.place in _CONTAINERS or (is_other_host and member is case.destination)


def _is_closed(case: Case) -> bool:
    router, source, destination = case.answers.router, case.source, case.destination
    is_published = case.translation is not None and case.translation.end != destination
    if router is None or source.place is not Place.OUTSIDE or is_published:
        return False
    listed = map(Prefix.parse, router.non_masquerade_cidrs)
    return (
        destination.place in _CONTAINERS
        and (router.published_only or _subnet(destination) is not None)
        and not any(each.contains(source.address) for each in listed)
    )
