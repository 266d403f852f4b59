"""Coordination in one Redis hash, for peers that share a Redis.

The hash has all entries of the cluster, each as "revision:value". A script swaps an entry
atomically and publishes its key. A publication may be lost, so followers also read the hash every
RESYNC_S.

This module imports `redis`, which needs several megabytes. Import it only for a redis:// address.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import redis.asyncio
from redis.exceptions import ReadOnlyError, RedisError, ResponseError

from weave_model.errors import Exhausted
from weave_runtime.configuration.addresses import split_durable
from weave_runtime.network.reasons import words_of
from weave_runtime.observability.logs import once_per
from weave_runtime.rpc.coordination import (
    FORMAT_KEY,
    MAX_ENTRIES,
    CoordinationAwayError,
    Entry,
    RevisionConflictError,
    check_format,
    check_limits,
)
from weave_runtime.rpc.watch import Table
from weave_runtime.tasks.retried import Retried

log = logging.getLogger(__name__)
# A repeated warning appears once a minute.
log.addFilter(once_per(60))

# How long a caller waits for Redis. The deadlines of ipam are longer.
TIMEOUT_S = 3.0
# After a lost publication the mirror is at most this late.
RESYNC_S = 10.0
# The pause after a lost connection.
RETRY_S = 1.0

# Without these settings Redis may lose a value that it has confirmed.
_NEEDED = {"appendonly": "yes", "appendfsync": "always"}

_SWAP = """
local entry = redis.call('HGET', KEYS[1], ARGV[1])
local present = 0
if entry then present = tonumber(string.match(entry, '^(%d+):')) end
if present ~= tonumber(ARGV[2]) then return {'conflict', present} end
if not entry and redis.call('HLEN', KEYS[1]) >= tonumber(ARGV[4]) then return {'full', present} end
redis.call('HSET', KEYS[1], ARGV[1], string.format('%d', present + 1) .. ':' .. ARGV[3])
redis.call('PUBLISH', KEYS[1], ARGV[1])
return {'written', present + 1}
"""


class RedisCoordination:
    """See Coordination. `address`: redis://[user:password@]host[:port][/database]."""

    def __init__(self, address: str, cluster_id: str, *, resync_s: float = RESYNC_S) -> None:
        self._redis: Any = redis.asyncio.Redis.from_url(
            split_durable(address)[0], socket_timeout=TIMEOUT_S, socket_connect_timeout=TIMEOUT_S
        )
        # The address may contain a password, so logs show only host and port.
        settings = self._redis.connection_pool.connection_kwargs
        self._place = (
            f"redis at {settings.get('host', settings.get('path'))}:{settings.get('port', '')}"
        )
        self._key = f"weave:{cluster_id}:coordination"
        self._resync_s = resync_s
        self._entries: Table[str, Entry] = Table()
        self._serial = asyncio.Lock()
        self._following = Retried("follow Coordination")

    @property
    def entries(self) -> Table[str, Entry]:
        """See Coordination."""
        return self._entries

    async def get(self, key: str) -> Entry | None:
        """See Coordination."""
        return (await self._refresh()).get(key)

    async def compare_and_swap(self, key: str, expected_revision: int, value: bytes) -> int:
        """See Coordination. Durable only if Redis is configured so, see `_NEEDED`."""
        check_limits(key, value)
        # This refuses a hash that this release cannot read.
        await self._refresh()
        try:
            outcome, revision = await self._redis.eval(
                _SWAP, 1, self._key, key, expected_revision, value, MAX_ENTRIES
            )
        except (RedisError, OSError) as error:
            if isinstance(error, ReadOnlyError):
                # After a failover, only a new connection leads to the new primary.
                await self._redis.connection_pool.disconnect(inuse_connections=False)
            raise self._away(error) from error
        if outcome == b"conflict":
            raise RevisionConflictError(key, expected_revision, revision)
        if outcome == b"full":
            raise Exhausted(f"{self._place} holds {MAX_ENTRIES} keys, the limit of Coordination")
        # The swap is done, even if this read fails. The follower reads again.
        with suppress(CoordinationAwayError):
            await self._refresh()
        return int(revision)

    async def follow(self) -> None:
        """See Coordination."""
        while True:
            try:
                async with self._redis.pubsub() as changes:
                    await changes.subscribe(self._key)
                    _honour_cancellation()
                    await self._check_durability()
                    await self._refresh_at_each(changes)
            except (RedisError, OSError, CoordinationAwayError) as error:
                away = error if isinstance(error, CoordinationAwayError) else self._away(error)
                self._following.failed(away)
            await asyncio.sleep(RETRY_S)

    async def close(self) -> None:
        """See Coordination."""
        await self._redis.aclose()

    async def _check_durability(self) -> None:
        """Warns when Redis may lose confirmed values. A managed Redis may hide its settings."""
        wrong = []
        for setting, needed in _NEEDED.items():
            with suppress(ResponseError):
                found = (await self._redis.config_get(setting)).values()
                if any(_text(value) != needed for value in found):
                    wrong.append(f"{setting} {needed}")
        with suppress(ResponseError):
            memory = await self._redis.info("memory")
            if memory.get("maxmemory") and memory.get("maxmemory_policy", "").startswith("allkeys"):
                wrong.append("maxmemory-policy noeviction")
        if wrong:
            log.warning("%s may lose agreed values: set %s", self._place, ", ".join(wrong))

    async def _refresh_at_each(self, changes: Any) -> None:
        """Reads the hash after each publication, and at least every `resync_s` seconds."""
        publication: asyncio.Future[Any] | None = None
        try:
            while True:
                await self._refresh()
                self._following.succeeded()
                _honour_cancellation()
                # The timeout of get_message would lose cancellations, see `_honour_cancellation`.
                publication = publication or asyncio.ensure_future(
                    changes.get_message(ignore_subscribe_messages=True, timeout=None)
                )
                done, _ = await asyncio.wait({publication}, timeout=self._resync_s)
                if done:
                    publication.result()
                    publication = None
        finally:
            if publication is not None:
                publication.cancel()
                # A client that is connecting again loses the cancellation, and raises its error.
                await asyncio.gather(publication, return_exceptions=True)

    async def _refresh(self) -> dict[str, Entry]:
        async with self._serial:
            try:
                raw = await self._redis.hgetall(self._key)
            except (RedisError, OSError) as error:
                raise self._away(error) from error
            try:
                if stamp := raw.get(FORMAT_KEY.encode()):
                    check_format(self._place, _entry(FORMAT_KEY.encode(), stamp))
                entries = _decode(raw)
            except ValueError as error:
                raise CoordinationAwayError(
                    f"{self._place}: the hash {self._key!r} has unknown content ({error})"
                ) from error
            self._entries.replace(entries)
            self._entries.complete()
        return entries

    def _away(self, error: Exception) -> CoordinationAwayError:
        return CoordinationAwayError(f"{self._place}: {words_of(error)}")


def _honour_cancellation() -> None:
    """In Python 3.11.2 the Redis client loses a cancellation that comes with its read timeout."""
    task = asyncio.current_task()
    if task is not None and task.cancelling():
        raise asyncio.CancelledError


def _text(value: bytes | str) -> str:
    return value.decode() if isinstance(value, bytes) else value


def _decode(raw: Mapping[bytes, bytes]) -> dict[str, Entry]:
    return {key.decode(): _entry(key, field) for key, field in raw.items()}


def _entry(key: bytes, field: bytes) -> Entry:
    revision, separator, value = field.partition(b":")
    if not separator or not revision.isdigit():
        raise ValueError(f"field {key!r}")
    return Entry(int(revision), value)
