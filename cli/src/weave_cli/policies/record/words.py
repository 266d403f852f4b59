"""The parts of the record as text."""

from __future__ import annotations

import datetime as dt
import shlex
from collections.abc import Callable, Sequence
from typing import TypeVar

from weave_client import Party

T = TypeVar("T")

_NAMED = 5
_VAGUE = {
    "node": "(further nodes)",
    "outside": "(further addresses)",
    "unknown": "(unknown pod)",
    "other": "(further destinations)",
}


def party(end: Party) -> str:
    """`shop/web`, `node n1`, `192.0.2.7`, `example.org (192.0.2.7)`."""
    if end.kind == "pod":
        return f"{end.namespace}/{end.name}"
    if end.name:
        return f"node {end.name}"
    # The pod chooses the domain name, so the address stays beside it.
    named = f"{end.domain} ({end.address or 'further addresses'})" if end.domain else end.address
    return named or _VAGUE.get(end.kind, end.kind)


def port(protocol: str, number: int) -> str:
    """`5432`, `53/UDP`, `ICMP`."""
    if not number:
        return protocol or "ICMP"
    return str(number) if protocol == "TCP" else f"{number}/{protocol}"


def place(end: Party, protocol: str, number: int) -> str:
    """`shop/db:5432`, `[2001:db8::1]:53/UDP`, `shop/db (ICMP)`."""
    name = party(end)
    if not number:
        return f"{name} ({port(protocol, number)})"
    return (
        f"{f'[{name}]' if name == end.address and ':' in name else name}:{port(protocol, number)}"
    )


def allow_command(source: Party, destination: Party, protocol: str, number: int) -> str:
    """The command that prints the rules for a call. Empty: no rule can allow it."""
    ends = [_allowed_end(end) for end in (source, destination)]
    if (destination.kind, number) == ("node", 53):
        # A DNS cache has an address that the Node lacks.
        ends[1] = destination.address or ends[1]
    if not (number and all(ends) and "pod" in (source.kind, destination.kind)):
        return ""
    return shlex.join(["kubectl", "weave", "policy", "allow", *ends, port(protocol, number)])


def _allowed_end(end: Party) -> str:
    if end.kind == "pod":
        return party(end)
    # The pod chooses the domain name, and it must not look like an option.
    is_named = "." in end.domain and end.domain[0].isalnum()
    return end.name or (end.domain if is_named else end.address)


def moment(time: dt.datetime) -> str:
    """`2024-03-05 04:11:09 UTC`."""
    return f"{time.astimezone(dt.UTC):%Y-%m-%d %H:%M:%S} UTC"


def period(times: tuple[dt.datetime, dt.datetime]) -> str:
    """A sentence without its full stop."""
    return f"recorded from {moment(times[0])} to {moment(times[1])}"


def counted(number: int, noun: str) -> str:
    """`1 connection`, `1,200 connections`."""
    return f"{number:,} {noun}{'s' * (number != 1)}"


def few(names: Sequence[T], text: Callable[[T], str] = str) -> str:
    """Some names, and the number of the others."""
    more = len(names) - _NAMED
    return ", ".join(map(text, names[:_NAMED])) + (f" and {more} more" if more > 0 else "")


def turning_on(
    namespace: str, recorded: set[str], release: str = "weave-net", place_of_it: str = "kube-system"
) -> str:
    """Says that recording is off, with the command that turns it on."""
    wanted = ",".join(sorted({*recorded, namespace})) if namespace else "*"
    return (
        f"recording is off{f' for {namespace}' if namespace else ''}. This turns it on, "
        "without a restart; CHART is the chart that you have installed:\n"
        f"  helm upgrade {release} CHART --namespace {place_of_it} --reuse-values "
        f"--set 'networkPolicy.record={{{wanted}}}'"
    )
