"""The store in Redis: one hash per owner. Redis must write its log before it answers."""

from __future__ import annotations

import logging
import ssl
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Self

from redis.asyncio import Redis
from redis.asyncio.retry import Retry
from redis.backoff import ExponentialBackoff
from redis.exceptions import ConnectionError as RedisConnectionError
from redis.exceptions import ReadOnlyError, RedisError, ResponseError
from redis.exceptions import TimeoutError as RedisTimeoutError

from weave_runtime.configuration.addresses import hide_password, split_durable
from weave_runtime.store.protocol import StoreError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from weave_runtime.store.protocol import Batch

log = logging.getLogger(__name__)

_TIMEOUT_S = 5.0
_RETRIES = 3
# Without these settings Redis may lose a write that it has confirmed.
_NEEDED = {"appendonly": "yes", "appendfsync": "always", "no-appendfsync-on-rewrite": "no"}
# From 3.13 on, Python refuses a CA without key usage, which `openssl req` makes by default.
_TLS: dict[str, Any] = {"ssl_exclude_verify_flags": [ssl.VERIFY_X509_STRICT]}


class RedisBackend:
    """Entries in the hash `weave:<owner>:state`."""

    def __init__(self, url: str, owner: str) -> None:
        self.name = f"Redis at {hide_password(url)}"
        self._key = f"weave:{owner}:state"
        # All entries, for the case that Redis loses the hash.
        self._copy: dict[str, bytes] = {}
        url, self._is_vouched_for = split_durable(url)
        try:
            self._client: Any = Redis.from_url(
                url,
                socket_timeout=_TIMEOUT_S,
                socket_connect_timeout=_TIMEOUT_S,
                retry=Retry(ExponentialBackoff(cap=1.0, base=0.05), _RETRIES),
                retry_on_error=[RedisConnectionError, RedisTimeoutError],
                **(_TLS if url.startswith("rediss:") else {}),
            )
        except ValueError as error:
            raise StoreError(f"{hide_password(url)} is not a Redis URL: {error}") from None

    @classmethod
    async def open(cls, url: str, owner: str) -> Self:
        """Connects and checks that Redis is durable. Raises StoreError with the wrong settings."""
        self = cls(url, owner)
        try:
            if wrong := await self._wrong_settings():
                raise StoreError(f"{self.name} would lose state: set {', '.join(wrong)} there")
        except RedisError as error:
            await self.close()
            raise StoreError(f"{self.name}: {error}") from None
        except BaseException:
            await self.close()
            raise
        return self

    async def _wrong_settings(self) -> list[str]:
        """What must be set so that Redis keeps the state."""
        wrong = []
        try:
            for setting, needed in _NEEDED.items():
                if list(map(_text, (await self._client.config_get(setting)).values())) != [needed]:
                    wrong.append(f"{setting} {needed}")
        except ResponseError as error:
            if not self._is_vouched_for:
                raise StoreError(
                    f"{self.name} does not show its settings ({error}): if it never loses a"
                    " confirmed write, add the parameter durable=yes to the URL"
                ) from None
        # Servers that hide CONFIG usually answer INFO.
        with suppress(ResponseError):
            memory = await self._client.info("memory")
            if memory.get("maxmemory") and memory.get("maxmemory_policy", "").startswith("allkeys"):
                wrong.append("maxmemory-policy noeviction")
        return wrong

    async def read(self, prefix: str) -> dict[str, bytes]:
        entries = await self._client.hgetall(self._key)
        found = {key.decode(): value for key, value in entries.items()} or self._copy
        self._copy = self._copy or found
        return {key: value for key, value in found.items() if key.startswith(prefix)}

    async def write(self, batch: Batch, *, until_boot: bool) -> None:  # noqa: ARG002
        queue = partial(self._queue, batch)
        try:
            await self._client.transaction(queue, self._key)
        except ReadOnlyError:
            # After a failover, only a new connection leads to the new primary.
            await self._client.connection_pool.disconnect()
            await self._client.transaction(queue, self._key)
        for key, value in batch.items():
            if value is None:
                self._copy.pop(key, None)
            else:
                self._copy[key] = value

    async def _queue(self, batch: Batch, transaction: Any) -> None:
        """Fills a transaction. The client repeats it if the hash changes in the meantime."""
        if self._copy and not await transaction.exists(self._key):
            # The next start would take the batch alone for the whole state.
            log.warning("%s has lost %s, which is written again", self.name, self._key)
            batch = {**self._copy, **batch}
        transaction.multi()
        if changed := {key: value for key, value in batch.items() if value is not None}:
            transaction.hset(self._key, mapping=changed)
        if removed := [key for key, value in batch.items() if value is None]:
            transaction.hdel(self._key, *removed)

    async def erase(self) -> None:
        """Deletes all entries. Raises RedisError."""
        await self._client.delete(self._key)

    async def close(self) -> None:
        await self._client.aclose()


@asynccontextmanager
async def entries_of(url: str, owner: str) -> AsyncIterator[RedisBackend]:
    """Gives access to the entries of a service that does not run. Raises StoreError."""
    backend = RedisBackend(url, owner)
    try:
        yield backend
    except RedisError as error:
        raise StoreError(f"{backend.name}: {error}") from None
    finally:
        await backend.close()


def _text(value: bytes | str) -> str:
    return value.decode() if isinstance(value, bytes) else value
