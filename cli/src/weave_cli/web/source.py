"""What a page needs from a cluster. The node and the simulation both offer it."""

from __future__ import annotations

import datetime as dt
from collections.abc import AsyncIterator, Iterator
from typing import Protocol

from weave_cli.web.model import Cluster, Pod
from weave_client import Flows, Record, Verdict


class Source(Protocol):
    """A cluster as one node knows it."""

    @property
    def has_all_flows(self) -> bool:
        """Whether `flows` has the connections of all nodes, or of one."""

    @property
    def most_verdicts(self) -> int:
        """How many calls of `verdict` one question of the page may make."""

    async def cluster(self) -> Cluster:
        """The current state. Faults of the services are problems in it, so this never fails."""

    def flows(self) -> AsyncIterator[Flows]:
        """New and blocked connections from now on. Raises Failure and ServiceError."""

    async def records(
        self, last: dt.timedelta, namespace: str
    ) -> tuple[list[Record], dict[str, str]]:
        """Those of the nodes, with verdicts, and the cause for each node without an answer."""

    def pods(self, peer: str = "") -> Iterator[Pod]:
        """The known pods of one node, or of all."""

    async def verdict(self, source: str, destination: str, port: int) -> Verdict:
        """Whether the policies allow a TCP connection. Raises ServiceError."""

    async def why(self, source: str, destination: str, port: int) -> str:
        """What `weave why` prints about a TCP connection."""
