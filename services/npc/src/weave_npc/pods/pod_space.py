"""Tells the enforcement which addresses new pods can get.

These are the ranges of the ring, without the blocks of plain hosts and without the addresses that
nodes publish as those of no pod. A file keeps them for an npc that starts while ipam or gossip is
down.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from weave_model.prefix import Family, Prefix, subtract
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.pods.documents import Documents
from weave_policy.policy import Networks
from weave_runtime.filesystem.files import replace_file
from weave_runtime.tasks.cancelling import in_thread
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

# Another form needs another name.
CACHE = "pod-space-1.json"
# A change compiles all Deny rules again.
_PAUSE_S = 0.2

log = logging.getLogger(__name__)


class PodSpace:
    """Belongs to one event loop. `plain_hosts` gives the names of peers that are not Nodes."""

    def __init__(
        self,
        state_dir: Path,
        enforcement: Enforcement,
        mesh: Documents,
        missing: Callable[[], str],
        plain_hosts: Callable[[], Collection[str]],
        on_change: Callable[[], None],
    ) -> None:
        self._cache = state_dir / CACHE
        self._enforcement = enforcement
        self._mesh = mesh
        self._missing = missing
        self._plain_hosts = plain_hosts
        self._on_change = on_change
        self._wanted = asyncio.Event()
        self._stored = self._blocks = load(self._cache)

    def request(self) -> None:
        """The ring, the peers or their documents may have changed. Never blocks."""
        self._wanted.set()

    def update(self) -> None:
        """Passes on what is known now."""
        before = self._enforcement.world.pod_space.blocks
        self._blocks = tuple(block for family in Family for block in self._of_family(family))
        if self._blocks != before:
            self._enforcement.put_pod_space(Networks(self._blocks))
            self._on_change()

    async def run(self) -> None:
        """Follows until it is cancelled."""
        storing = Retried("store the pod ranges")
        while True:
            self._wanted.clear()
            self.update()
            if self._blocks != self._stored or storing.failure:
                self._stored = self._blocks
                with storing.attempt():
                    await in_thread(lambda: save(self._cache, self._stored))
            await asyncio.sleep(_PAUSE_S)
            await is_set_within(self._wanted, storing.retry_s)

    def _of_family(self, family: Family) -> list[Prefix]:
        ring = self._mesh.rings.get(family)
        last = [block for block in self._blocks if block.family is family]
        if ring is None or (last and self._missing()):
            return last
        return subtract([ring.universe], self._without_pods(family))

    def _without_pods(self, family: Family) -> Iterator[Prefix]:
        ring = self._mesh.rings[family]
        if hosts := self._plain_hosts():
            yield from (block.prefix for block in ring.blocks if str(block.owner) in hosts)
        for peer, document in self._mesh.of_peer.items():
            addresses = document.head.non_pods
            yield from (a for a in addresses if a.family is family and ring.owner_of(a) == peer)


def save(path: Path, blocks: tuple[Prefix, ...]) -> None:
    """Writes the cache. Raises OSError."""
    replace_file(path, msgspec.json.encode(list(map(str, blocks))))


def load(path: Path) -> tuple[Prefix, ...]:
    """The blocks in the cache; none if it is missing or unreadable."""
    try:
        with suppress(FileNotFoundError):
            return tuple(map(Prefix.parse, msgspec.json.decode(path.read_bytes(), type=list[str])))
    except (OSError, ValueError, msgspec.DecodeError) as error:
        log.warning("%s is ignored: %s", path, error)
    return ()
