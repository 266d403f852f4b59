"""`policy dry-run --recorded`: whether a change would block a call that has worked."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from weave.npc.v1 import npc_pb2
from weave_cli.console.terminal import say, warn
from weave_cli.console.text import printable
from weave_cli.policies.record import listing, words
from weave_cli.policies.record.joining import ALL, join
from weave_client import Record

HELP = "list only recorded calls that would break. Exit status 0: none, 1: some, 2: cannot tell"


def show(
    changes: Iterable[npc_pb2.DryRunResponse.Change],
    records: Sequence[Record],
    limit: int,
    missing: Mapping[str, str] | None = None,
    node_created_at: Mapping[str, dt.datetime] | None = None,
) -> int:
    """Prints the calls that would break, and returns the exit status.

    `changes` are the policies that the dry run has tried.
    `records` has the recorded calls of each node, as the new policies judge them.
    `limit` bounds the number of calls in the list.
    `missing` gives the cause for each node that has sent no record.
    `node_created_at` gives the time at which each Node was created. Earlier time is no gap.
    """
    # Pods of one workload can differ in their labels. Those that gain must not hide the others.
    joined = join([_without_allowed(each) for each in records], "", missing, node_created_at)
    broken = [link for link in listing.turned(joined) if link.connections]
    unjudged = [link for link in joined.links if not link.is_judged]
    for line in listing.outcomes(replace(joined, links=broken), limit):
        say(line)
    notes = [*listing.outcomes(replace(joined, links=unjudged), limit)]
    notes += (f"note: {each}" for each in joined.remarks)
    concerned = {each.namespace or ALL for each in changes}
    doubts = [f"no record came from {words.few(list(missing))}"] if missing else []
    if off := {e for r in records if ALL not in r.namespaces for e in concerned - {*r.namespaces}}:
        where = "some namespaces" if ALL in off else words.few(sorted(off))
        doubts.append(f"recording is off for {where}; see the chart value networkPolicy.record")
    elif idle := [each.node for each in records if _is_idle(each)]:
        doubts.append(f"nothing is being recorded on {words.few(idle)}")
    if joined.period:
        notes.insert(0, words.period(joined.period))
    if doubts:
        notes.append(f"cannot tell whether {'more' if broken else 'any'} calls would break:")
        notes += (f"  {each}" for each in doubts)
    elif not broken:
        notes.append("no recorded call that got an answer would be blocked")
    for line in notes:
        warn(printable(line))
    return 1 if broken else 2 if doubts else 0


def _is_idle(record: Record) -> bool:
    """It has not begun, or has failed. Earlier gaps are usual, for example from a reboot."""
    return any(end >= record.until for end in (record.since, *(gap[1] for gap in record.gaps)))


def _without_allowed(record: Record) -> Record:
    return replace(record, edges=tuple(edge for edge in record.edges if not edge.is_allowed))
