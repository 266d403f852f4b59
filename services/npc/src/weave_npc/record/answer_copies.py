"""Reads the copies of DNS answers, and keeps their names for the next process."""

from __future__ import annotations

import asyncio
import errno
import logging
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress

from weave_kubernetes.api import ApiClient
from weave_model.prefix import Prefix
from weave_npc.cluster.name_servers import NameServers
from weave_npc.config import Config
from weave_npc.core.cluster.world import World
from weave_npc.core.names.lookups import Allowed
from weave_npc.core.names.packets import read_packet
from weave_npc.core.record.names import Learned, RecordedNames
from weave_npc.kernel.packet_log import PacketLog
from weave_npc.record.answer_rules import COPIED_BYTES, LOG_GROUP
from weave_policy.facts import Pod
from weave_runtime.filesystem.journal import Journal
from weave_runtime.tasks.retried import Retried

# Each line is a `Learned`. Another form needs another name.
NAME = "npc/record-names-1.jsonl"
_Line = tuple[str, str, str, bool]
# Copies wait in the socket, because waking npc for each one would cost more than reading it.
_PAUSE_S = 0.25
# Then other work of the event loop has its turn. A full socket takes fewer turns than these.
_TURN_S, _TURNS = 0.005, 200
# How often the Services of resolvers are read, and how often while something is wrong.
_LOOK_S, _RETRY_S = 30.0, 5.0

log = logging.getLogger(__name__)


class AnswerCopies:
    """Belongs to one event loop. `pod_at` gives the recorded pod with an address, if any."""

    def __init__(
        self, config: Config, api: ApiClient, world: World, pod_at: Callable[[Prefix], Pod | None]
    ) -> None:
        self._names = RecordedNames(world, config.cluster_domain, config.name_grace.total_seconds())
        self._pod_at = pod_at
        self._servers = NameServers(api, ())
        self._listed: Sequence[str] = ()
        self._trusted = frozenset[Prefix]()
        self._look_s = 0.0
        self._journal = Journal(config.run_dir / NAME, "keep the names of recorded connections")
        self._listening = Retried("read DNS answers for the record")
        self._log: PacketLog | None = None
        self._task: asyncio.Task[None] | None = None

    async def follow(self, listed: Sequence[str], pods: Mapping[Prefix, Pod]) -> None:
        """Begins or goes on, with these resolvers. `pods` are those of this node."""
        if listed != self._listed or self._log is None:
            await self._look(listed)
        if self._log is None:
            with self._listening.attempt():
                self._log = PacketLog(LOG_GROUP, COPIED_BYTES, gather_s=0)
                self._restore(pods.values())
                self._task = asyncio.create_task(self._listen())
        self._save((), tries_again=True)

    def stop(self, *, forgets: bool) -> None:
        """Idempotent."""
        self._listening.give_up()
        if self._log and self._task:
            self._task.cancel()
            with closing(self._log), suppress(OSError):
                self._read()
        self._log = self._task = None
        if forgets:
            self._forget_all()

    def names_of(self, pod: Prefix, address: Prefix) -> list[str]:
        """Those of a connection, the newest first. Its answer may have come just now."""
        with suppress(OSError):
            self._read()
        return self._names.used(pod, address)

    def lookups_of(self, address: Prefix) -> list[tuple[Allowed, float]]:
        """Those of the pod with this address, on the clock of the event loop."""
        with suppress(OSError):
            self._read()
        pod = self._pod_at(address)
        return self._names.of_pod(pod, time.monotonic()) if pod else []

    async def catch_up(self) -> None:
        """Reads the copies that wait."""
        if self._log:
            with self._listening.attempt():
                for _ in range(_TURNS):
                    if self._read():
                        break
                    await asyncio.sleep(0)

    def gone(self, recorded: set[Prefix]) -> set[Prefix]:
        """The pods that have names, and are not among these."""
        return self._names.uids.keys() - recorded

    def forget(self, pods: Iterable[Prefix]) -> None:
        """Takes a result of `gone`, when the last connections of these pods are counted."""
        self._names.forget(pods)

    async def _look(self, listed: Sequence[str]) -> None:
        is_narrower, before = not set(self._listed) <= set(listed), self._servers.problems
        self._servers.trust(listed)
        self._listed = listed
        if is_narrower:
            # It is not known which resolver gave an address.
            self._forget_all()
            self._trusted = frozenset(self._servers.addresses)
        await self._servers.look()
        self._trusted = frozenset(self._servers.addresses)
        self._look_s = time.monotonic() + (_RETRY_S if self._servers.problems else _LOOK_S)
        for text in set(self._servers.problems).difference(before):
            log.warning("the record may lack domain names: %s", text)

    async def _listen(self) -> None:
        while True:
            await asyncio.sleep(_PAUSE_S)
            await self.catch_up()
            if time.monotonic() >= self._look_s:
                await self._look(self._listed)

    def _read(self) -> bool:
        """Returns whether no copy is left. Raises OSError."""
        now_s, new, is_drained = time.monotonic(), list[_Line](), False
        while self._log and not is_drained and time.monotonic() < now_s + _TURN_S:
            try:
                copies = self._log.packets()
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
                self._names.reader.forget_streams()
                continue
            is_drained = not copies
            for packet in filter(None, (read_packet(data) for _, data in copies)):
                if packet.resolver in self._trusted and (pod := self._pod_at(packet.pod)):
                    new += _lines(self._names.read(pod, packet, now_s))
        if new:
            self._save(new)
        return is_drained

    def _restore(self, pods: Iterable[Pod]) -> None:
        by_uid = {each.uid: each for each in pods}
        for uid, name, address, is_sure in self._journal.read(_Line):
            with suppress(KeyError, ValueError):
                self._names.restore(by_uid[uid], name, Prefix.parse(address), is_sure=is_sure)

    def _save(self, new: Iterable[_Line], *, tries_again: bool = False) -> None:
        self._journal.save(new, lambda: _lines(self._names), tries_again=tries_again)

    def _forget_all(self) -> None:
        self._names.forget(list(self._names.uids))
        self._journal.remove()


def _lines(learned: Iterable[Learned]) -> Iterator[_Line]:
    return ((uid, name, str(address), is_sure) for uid, name, address, is_sure in learned)
