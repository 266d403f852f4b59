"""`flows --since`, and the part of `policy dry-run` about the record."""

from __future__ import annotations

import argparse
import datetime as dt
import re
from collections.abc import Iterator

import msgspec

from weave_cli import text
from weave_cli.failure import Unusable
from weave_cli.record import words
from weave_cli.record.joining import POD, Joined, Link, join
from weave_cli.terminal import say, warn
from weave_client import Node, Party

COLUMNS = ("FROM", "TO", "CONNECTIONS", "BLOCKED", "UNANSWERED", "LAST", "POLICY NOW")
# The output for `kubectl weave`.
RAW = "record"
_UNITS_S = {"d": 86_400, "h": 3600, "m": 60, "s": 1}


def duration(word: str) -> dt.timedelta:
    """Reads the value of `--since`."""
    parts = re.findall(r"(\d{1,6})([dhms])", word)
    seconds = sum(int(number) * _UNITS_S[unit] for number, unit in parts)
    if not seconds or "".join(map("".join, parts)) != word:
        raise argparse.ArgumentTypeError(f"{word!r} is not a time such as 30m, 1h or 7d")
    return dt.timedelta(seconds=seconds)


def of_node(node: Node, arguments: argparse.Namespace) -> None:
    """`weave flows --since`."""
    namespace = namespace_of(arguments)
    record = node.record(arguments.since, namespace, explain=True)
    if arguments.output == RAW:
        say(msgspec.json.encode(record).decode())
        return
    joined = join([record], namespace)
    require(joined, namespace, words.turning_on(namespace, joined.recorded))
    show(joined, arguments)


def namespace_of(arguments: argparse.Namespace) -> str:
    """That of the question. Raises Unusable for options that do not fit `--since`."""
    if arguments.follow:
        raise Unusable("--since lists the past, and --follow what comes: give one of them")
    return str(arguments.pod.rpartition("/")[0] or arguments.namespace)


def require(joined: Joined, namespace: str, how: str) -> None:
    """Raises Unusable if there is no record. `how` says how to turn recording on."""
    if joined.period is None and not joined.is_recording(namespace):
        raise Unusable("\n".join([how, *joined.remarks]))
    if not joined.is_recording(namespace):
        warn(how)


def show(joined: Joined, arguments: argparse.Namespace) -> None:
    """Prints the links. The period and the remarks go to the standard error."""
    links = [
        link
        for link in joined.links
        if link.blocked or not arguments.dropped
        if not arguments.pod or any(_has(e, arguments.pod) for e in (link.source, link.destination))
    ]
    lines: Iterator[str]
    if arguments.output == "json":
        lines = (msgspec.json.encode(link).decode() for link in links)
    else:
        lines = text.Columns().lines([COLUMNS, *map(_row, links)])
    for line in lines:
        say(line)
    for line in (*_period(joined), *(f"note: {each}" for each in joined.remarks)):
        warn(text.printable(line))


def consequences(joined: Joined, limit: int) -> Iterator[str]:
    """What a change would have done. `joined` has the edges of dry runs."""
    if joined.period is None:
        how = "" if joined.recorded else "; the chart value networkPolicy.record turns it on"
        yield f"the record of connections is empty{how}"
        return
    yield f"connections {words.period(joined.period)}:"
    yield from outcomes(joined, limit)
    if not turned(joined):
        yield "no verdict would change"
    yield from (f"note: {text.printable(each)}" for each in joined.remarks)


def outcomes(joined: Joined, limit: int) -> Iterator[str]:
    """Only the lines about connections."""
    if joined.period is None:
        return
    since = f"since {joined.period[0]:%A}, {words.moment(joined.period[0])}"
    links = sorted(turned(joined), key=lambda each: (each.is_allowed, -each.connections))
    for link in links[:limit]:
        if link.is_allowed:
            what = f"allowed {words.counted(link.blocked, 'blocked connection')}"
        elif link.connections:
            what = f"blocked {words.counted(link.connections, 'connection')}"
        else:
            what = f"blocked {words.counted(link.unanswered, 'unanswered attempt')}"
        yield text.printable(f"this would have {what} {_ends(link)} {since}")
        yield from (f"    then: {text.printable(reason)}" for reason in link.reasons)
    if len(links) > limit:
        yield f"and {len(links) - limit} more; --limit lists more"
    if unjudged := sum(link.connections for link in joined.links if link.is_allowed is None):
        yield f"note: {words.counted(unjudged, 'connection')} with an unknown end cannot be judged"


def turned(joined: Joined) -> list[Link]:
    """The links of a dry run that would have had another outcome."""
    return [
        link
        for link in joined.links
        if link.is_allowed is not None
        if (link.blocked if link.is_allowed else link.connections or link.unanswered)
    ]


def _ends(link: Link) -> str:
    target = words.place(link.destination, link.protocol, link.port)
    return f"from {words.party(link.source)} to {target}"


def _period(joined: Joined) -> list[str]:
    return [words.period(joined.period) if joined.period else "nothing is recorded yet"]


def _has(party: Party, pod: str) -> bool:
    """The record knows only the workload of a pod."""
    namespace, _, name = pod.rpartition("/")
    rest = name.removeprefix(party.name)
    generated = r"|-\d+|(-[a-z0-9]{6,10})?-[bcdfghjklmnpqrstvwxz2456789]{5}"
    is_near = party.kind == POD and namespace in ("", party.namespace)
    return is_near and rest != name and bool(re.fullmatch(generated, rest))


def _row(link: Link) -> tuple[str, ...]:
    counts = (str(each or "-") for each in (link.connections, link.blocked, link.unanswered))
    target = words.place(link.destination, link.protocol, link.port)
    last = f"{link.last.astimezone():%a %H:%M:%S}"
    return words.party(link.source), target, *counts, last, "; ".join(link.reasons) or "-"
