"""`flows --since`, and the part of `policy dry-run` about the record."""

from __future__ import annotations

import argparse
import datetime as dt
import os
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress

import msgspec

from weave_cli.console import text
from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import say, warn
from weave_cli.policies.record import words
from weave_cli.policies.record.blame import excused
from weave_cli.policies.record.facts import Facts
from weave_cli.policies.record.joining import POD, Joined, Link, join
from weave_cli.policies.record.offers import Offers
from weave_client import Node, Party
from weave_model.options import parse_duration

COLUMNS = ("FROM", "TO", "CONNECTIONS", "BLOCKED", "UNANSWERED", "LAST", "POLICY NOW")
# The output for `kubectl weave`.
RAW = "record"
_API_SERVER = "API server"


def duration(word: str) -> dt.timedelta:
    """Reads the value of `--since`."""
    with suppress(ValueError):
        if (since := parse_duration(word)).total_seconds() >= 1:
            return since
    raise argparse.ArgumentTypeError(f"{word!r} is not a time such as 30m, 1h or 7d, up to 365d")


def of_node(node: Node, arguments: argparse.Namespace) -> None:
    """`weave flows --since`."""
    namespace = namespace_of(arguments)
    record = node.record(arguments.since, namespace, explain=True)
    if arguments.output == RAW:
        say(msgspec.json.encode(record).decode())
        return
    joined = join([record], namespace)
    require(joined, namespace, words.turning_on(namespace, joined.recorded))
    facts = Facts()
    # The kubelet tells each container the cluster IP of the API server.
    if address := os.environ.get("KUBERNETES_PORT_443_TCP_ADDR"):
        metadata = {"namespace": "default", "name": "kubernetes"}
        facts.add_service({"metadata": metadata, "spec": {"clusterIPs": [address]}})
    show(joined, facts, arguments)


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


def show(joined: Joined, facts: Facts, arguments: argparse.Namespace) -> None:
    """Prints the links. The period, the remarks and the remedies go to the standard error."""
    links = [
        link
        for link in excused(joined, facts).links
        if link.blocked or not arguments.dropped
        if not arguments.pod or any(_has(e, arguments.pod) for e in (link.source, link.destination))
    ]
    notes = [*_period(joined), *(f"note: {each}" for each in joined.remarks)]
    lines: Iterator[str]
    if arguments.output == "json":
        lines = (msgspec.json.encode(link).decode() for link in links)
    else:
        shown = [e for e in links if arguments.pod or e.blocked or not e.is_like_probe]
        if probes := len(links) - len(shown):
            notes.append(
                f"note: left out {words.counted(probes, 'row')} from a pod's own node, such as "
                "the kubelet's probes; --pod and -o json list them"
            )
        rows = _rows(shown, _api_server(joined, facts), only_blocked=arguments.dropped)
        lines = text.Columns().lines([COLUMNS, *rows])
        notes += _remedies(links) if arguments.dropped else ()
    for line in lines:
        say(line)
    for line in notes:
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
    links = sorted(turned(joined), key=lambda each: (bool(each.is_allowed), -each.connections))
    for link in links[:limit]:
        some = "up to " * link.is_partial
        if link.is_allowed:
            what = f"allowed {words.counted(link.blocked, 'blocked connection')}"
        elif link.connections:
            what = f"blocked {some}{words.counted(link.connections, 'connection')}"
        else:
            what = f"blocked {some}{words.counted(link.unanswered, 'unanswered attempt')}"
        yield text.printable(f"this would have {what} {_ends(link)} {since}")
        yield from (f"    then: {text.printable(reason)}" for reason in link.reasons)
    if len(links) > limit:
        yield f"and {len(links) - limit} more; --limit lists more"
    if unjudged := sum(link.connections for link in joined.links if not link.is_judged):
        yield f"note: {words.counted(unjudged, 'connection')} with an unknown end cannot be judged"


def turned(joined: Joined) -> list[Link]:
    """The links of a dry run that would have had another outcome."""
    return [
        link
        for link in joined.links
        if link.is_judged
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


def _remedies(links: Sequence[Link]) -> Iterator[str]:
    offers = Offers()
    for link in sorted(links, key=lambda each: -each.blocked):
        if not link.excuse and link.denials and link.lacks_rule:
            yield from offers.lines(link.source, link.destination, link.protocol, link.port)


def _api_server(joined: Joined, facts: Facts) -> set[tuple[str, int]]:
    """Its addresses and ports: those behind its Service now, and in the record."""
    own = (e for e in facts.services if (e.namespace, e.name) == ("default", "kubernetes"))
    cluster_ips = {address for each in own for address in each.addresses}
    reached = (link for link in joined.links if cluster_ips.intersection(link.via))
    places = {(link.destination.address, link.port) for link in reached if link.destination.address}
    return places | {(each, port) for each in facts.api_addresses for port in facts.api_ports}


def _rows(
    links: Sequence[Link], api_server: set[tuple[str, int]], *, only_blocked: bool
) -> Iterator[tuple[str, ...]]:
    """A server with several addresses is one row. Of blocked calls, the excused ones come last."""
    rows: defaultdict[tuple[object, str], list[Link]] = defaultdict(list)
    for link in sorted(links, key=lambda each: only_blocked and bool(each.excuse)):
        end = link.destination
        is_api = link.protocol == "TCP" and (end.address, link.port) in api_server
        server = _API_SERVER if is_api else end.domain
        call = link.source, server or end, link.protocol, link.port, link.is_like_probe
        rows[(call, link.excuse), server].append(link)
    for (_, server), same in rows.items():
        first, addresses = same[0], {link.destination.address for link in same}
        end = first.destination
        if server == _API_SERVER:
            end = Party(server)
        elif len(addresses) > 1:
            end = Party(end.kind, address=f"{len(addresses)} addresses", domain=server)
        numbers = ((link.connections, link.blocked, link.unanswered) for link in same)
        counts = (str(sum(each) or "-") for each in zip(*numbers, strict=True))
        last = _last(same, only_blocked=only_blocked)
        said = dict.fromkeys(e for link in same for e in _causes(link, only_blocked=only_blocked))
        target = words.place(end, first.protocol, first.port)
        yield words.party(first.source), target, *counts, last, "; ".join(said) or "-"


def _last(links: Sequence[Link], *, only_blocked: bool) -> str:
    """The record may only know that no call was blocked after the last one of any kind."""
    times = [(e.last_blocked or e.last) if only_blocked else e.last for e in links]
    is_known = not only_blocked or max(times) in {link.last_blocked for link in links}
    return f"{'' if is_known else 'by '}{max(times).astimezone():%a %H:%M:%S}"


def _causes(link: Link, *, only_blocked: bool) -> tuple[str, ...]:
    allowing = link.reasons if link.is_allowed and not only_blocked else ()
    if link.excuse or link.denials:
        return *allowing, *([link.excuse] if link.excuse else link.denials)
    return link.reasons
