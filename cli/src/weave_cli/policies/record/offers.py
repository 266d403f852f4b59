"""The `policy allow` lines for blocked calls."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator

from weave_cli.console.text import printable
from weave_cli.policies.record import words
from weave_cli.policies.record.joining import POD
from weave_client import Party

# For each workload, so that its port scan leaves room for the others.
_MOST_OF_ONE, _MOST = 10, 50
_RANDOM = "[bcdfghjklmnpqrstvwxz2456789]"
_REPLICA = re.compile(rf"(-{_RANDOM}{{6,10}})?-{_RANDOM}{{5}}$")


class Offers:
    """Names each call once, also if several replicas make it."""

    def __init__(self) -> None:
        self._known: set[tuple[str, str, str, int]] = set()
        self._counts = Counter[str]()
        self._has_left_out = False

    def lines(self, source: Party, destination: Party, protocol: str, port: int) -> Iterator[str]:
        """What to print for one more call."""
        command = words.allow_command(source, destination, protocol, port)
        client, server = _name(source), _name(destination)
        if not command or (client, server, protocol, port) in self._known:
            return
        owner = client if source.kind == POD else server
        if self._counts[owner] < _MOST_OF_ONE and len(self._known) < _MOST:
            if not self._known:
                yield "to print the rules that allow a blocked call:"
            self._known.add((client, server, protocol, port))
            self._counts[owner] += 1
            yield f"  {printable(command)}"
        elif not self._has_left_out:
            self._has_left_out = True
            yield "  # Some calls get no such line, because there are too many."


def _name(end: Party) -> str:
    name = end.domain or words.party(end)
    return _REPLICA.sub("", name) if end.kind == POD and not end.controller else name
