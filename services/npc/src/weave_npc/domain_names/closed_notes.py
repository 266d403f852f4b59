"""Explains why the address of a domain name has closed."""

from __future__ import annotations

import time
from collections.abc import Iterator

from weave_model.prefix import Prefix
from weave_npc.core.names.in_use import InUse
from weave_npc.core.names.lookups import Lookup, Lookups
from weave_npc.core.verdicts.by_name import Note
from weave_runtime.rpc.messages import write_address

_NAMES = 3


def closed_notes(lookups: Lookups, in_use: InUse, pod: Prefix, address: Prefix) -> Iterator[Note]:
    """For the latest names that the pod may reach, and that no longer open the address."""
    asker, still_open = lookups.asker(pod), {each.name for each, _ in lookups.times_at(address)}
    found = {
        lookup.name: until_s
        for lookup, until_s in sorted(lookups.closed.items(), key=lambda each: each[1])
        if lookup.address == address and lookup.name not in still_open
        if asker and asker.may_reach(lookup.name)
    }
    for name, until_s in sorted(found.items(), key=lambda each: -each[1])[:_NAMES]:
        closed = time.gmtime(time.time() - (time.monotonic() - until_s))
        cause, advice = _cause(in_use, Lookup(pod, name, address))
        text = (
            f"{write_address(address)} was an address of {name}. It closed at "
            f"{time.strftime('%Y-%m-%d %H:%M:%S UTC', closed)}, because {cause}"
        )
        yield Note(text, advice)


def _cause(in_use: InUse, lookup: Lookup) -> tuple[str, str]:
    again = "Let the client look the name up again"
    if any(each[1:] == lookup[1:] for each in in_use.unanswered):
        return "no trusted resolver answers npc", "Let the nodes ask a resolver of nameServers"
    if (lookup.name, lookup.address) in in_use.lost:
        return "the name no longer had it", again
    return "its time was over", f"{again}, or raise networkPolicy.nameGrace if it pauses for long"
