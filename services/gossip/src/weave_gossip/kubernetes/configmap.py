"""Coordination in one ConfigMap. Agents create it on demand, and Helm does not own it.

Each key of Coordination is a key of the ConfigMap's `data`. Characters that Kubernetes does not
allow become `_` and two hexadecimal digits. The value is "revision:base64". A write is a JSON
patch that tests and sets one key, so writers of different keys do not conflict. The Role of earlier
releases forbids patches. Then a write replaces the object, if its resource version is unchanged.

While the API server is unreachable no peer can write, so reads return the entries that were last
seen.
"""

from __future__ import annotations

import asyncio
import base64
import logging
import random
import re
from collections.abc import Mapping

from weave_gossip.kubernetes.kept import KeptEntries
from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused, Object
from weave_kubernetes.mirror import Mirror
from weave_kubernetes.pauses import Pauses
from weave_model.errors import Exhausted, Invalid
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
from weave_runtime.store import StoreError
from weave_runtime.tasks.retried import Retried

log = logging.getLogger(__name__)

# When a whole cluster starts, many agents write to this ConfigMap at the same time.
MAX_TRIES = 20
RETRY_S = 0.1
LONGEST_RETRY_S = 2.0
# A server behind a broken network refuses nothing, so a request takes its whole time. Callers wait
# 5 s. After this time they get the last known entry.
READ_S = 2.0
# The pause after a failed write to the disk.
KEEP_AGAIN_S = 10.0
# Kubernetes' limit for a key (IsConfigMapKey).
MAX_DATA_KEY = 253
_NOT_FOUND, _CONFLICT, _TOO_LARGE, _UNPROCESSABLE = 404, 409, 413, 422
_PLAIN = re.compile(r"[^A-Za-z0-9.-]")
_ESCAPE = re.compile(r"_([0-9a-f]{2})")


class _Away(CoordinationAwayError):
    """The API server does not answer, so no peer can have written either."""


class ConfigMapCoordination:
    """See Coordination."""

    def __init__(
        self,
        api: ApiClient,
        namespace: str,
        name: str,
        rng: random.Random | None = None,
        kept: KeptEntries | None = None,
    ) -> None:
        self._api = api
        self._name = name
        self._place = f"ConfigMap {namespace}/{name}"
        self._folder = f"/api/v1/namespaces/{namespace}/configmaps"
        self._path = f"{self._folder}/{name}"
        # Spreads retries; not for secrets.
        self._rng = rng or random.Random()
        self._entries: Table[str, Entry] = Table()
        self._version = 0
        self._is_shown = False
        self._kept = kept
        self._last_seen: dict[str, Entry] | None = None
        self._has_changed = asyncio.Event()
        self._reading = Retried("read Coordination")

    @property
    def entries(self) -> Table[str, Entry]:
        """See Coordination."""
        return self._entries

    async def get(self, key: str) -> Entry | None:
        """See Coordination."""
        try:
            async with asyncio.timeout(READ_S if self._last_seen is not None else None):
                found = await self._read()
        except _Away, TimeoutError:
            if self._last_seen is None:
                raise
            return self._last_seen.get(key)
        return self._decoded(found).get(key)

    async def compare_and_swap(self, key: str, expected_revision: int, value: bytes) -> int:
        """See Coordination. Durable: the API server answers when etcd has stored the value."""
        check_limits(key, value)
        data_key = encode_key(key)
        pauses, may_patch = Pauses(RETRY_S, LONGEST_RETRY_S, self._rng), True
        for _ in range(MAX_TRIES):
            found = await self._read()
            entries = self._decoded(found)
            present = entries[key].revision if key in entries else 0
            if present != expected_revision:
                raise RevisionConflictError(key, expected_revision, present)
            if not present and len(entries) >= MAX_ENTRIES:
                raise Exhausted(f"{self._place} holds {MAX_ENTRIES} keys, the limit")
            text = f"{present + 1}:{base64.b64encode(value).decode()}"
            if may_patch and found and entries:
                written = await self._patch(found["data"], data_key, text)
                # The next read shows a conflict. For any other refusal, a PUT works or says why.
                may_patch = False
            elif (written := await self._write(found, data_key, text)) is None:
                await asyncio.sleep(pauses.next_s())
            if written is not None:
                self._decoded(written)
                return present + 1
        raise CoordinationAwayError(f"{self._place} changes too often: try again")

    async def follow(self) -> None:
        """See Coordination."""
        if self._kept and self._last_seen is None:
            self._last_seen = await self._kept.load()
        path = f"{self._folder}?fieldSelector=metadata.name%3D{self._name}"
        mirror = Mirror[Object](
            self._api,
            path,
            lambda item: item,
            self._mirrored,
            self._rng,
            self._go_by_last_seen,
            listing=self._forget_version,
        )
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(mirror.run())
            tasks.create_task(self._keep_in_step())

    async def close(self) -> None:
        """See Coordination."""
        self._api.close()

    async def _keep_in_step(self) -> None:
        while True:
            await self._has_changed.wait()
            self._has_changed.clear()
            if self._kept is None:
                return
            try:
                await self._kept.save(self._last_seen or {})
            except StoreError:
                await asyncio.sleep(KEEP_AGAIN_S)
                self._has_changed.set()

    def _go_by_last_seen(self) -> None:
        if self._last_seen is None or self._is_shown:
            return
        log.warning("%s: the API server is unreachable, using the last known entries", self._place)
        self._entries.replace(self._last_seen)
        self._show()

    def _forget_version(self) -> None:
        """A new list always counts, because versions go back after a restore of etcd."""
        self._version = 0

    def _show(self) -> None:
        self._is_shown = True
        self._entries.complete()

    def _see(self, entries: dict[str, Entry]) -> None:
        self._entries.replace(entries)
        if entries != self._last_seen:
            self._last_seen = dict(entries)
            self._has_changed.set()

    async def _read(self) -> Object | None:
        try:
            return await self._api.request("GET", self._path)
        except ApiAway as error:
            raise _Away(str(error)) from error
        except ApiRefused as error:
            if error.status == _NOT_FOUND:
                return None
            raise CoordinationAwayError(f"{self._place}: {error}") from error

    async def _patch(self, data: Object, data_key: str, text: str) -> Object | None:
        """The ConfigMap after the write. None: the server has refused."""
        # A missing key passes the test for null.
        steps: list[Object] = [
            {"op": "test", "path": f"/data/{FORMAT_KEY}", "value": data.get(FORMAT_KEY)},
            {"op": "test", "path": f"/data/{data_key}", "value": data.get(data_key)},
            {"op": "add", "path": f"/data/{data_key}", "value": text},
        ]
        try:
            return await self._api.request(
                "PATCH", self._path, steps, kind="application/json-patch+json"
            )
        except ApiAway as error:
            raise CoordinationAwayError(str(error)) from error
        except ApiRefused:
            return None

    async def _write(self, found: Object | None, data_key: str, text: str) -> Object | None:
        """The ConfigMap after the write. None: another writer was faster."""
        try:
            if found is None:
                made = {
                    "apiVersion": "v1",
                    "kind": "ConfigMap",
                    "metadata": {"name": self._name, "labels": {"name": self._name}},
                    "data": {data_key: text},
                }
                return await self._api.request("POST", self._folder, made)
            found["data"] = {**(found.get("data") or {}), data_key: text}
            return await self._api.request("PUT", self._path, found)
        except ApiAway as error:
            raise CoordinationAwayError(str(error)) from error
        except ApiRefused as error:
            if error.status in (_CONFLICT, _NOT_FOUND):
                return None
            if error.status in (_TOO_LARGE, _UNPROCESSABLE):
                raise Exhausted(f"{self._place} is full: {error}") from error
            raise CoordinationAwayError(f"{self._place}: {error}") from error

    def _mirrored(self, objects: Mapping[str, Object]) -> None:
        found = objects.get(self._name)
        try:
            self._decoded(found)
        except CoordinationAwayError as error:
            self._reading.failed(error, is_lasting=True)
            return
        self._reading.succeeded()
        if found is None:
            self._version = 0
            self._see({})
        self._show()

    def _decoded(self, found: Object | None) -> dict[str, Entry]:
        """The entries. Watchers get them unless they have already seen newer ones."""
        if found is None:
            return {}
        try:
            data = found.get("data") or {}
            if FORMAT_KEY in data:
                check_format(self._place, _decode(FORMAT_KEY, data[FORMAT_KEY]))
            entries = {decode_key(key): _decode(key, text) for key, text in data.items()}
            version = int(found["metadata"]["resourceVersion"])
        except (ValueError, KeyError, AttributeError, TypeError) as error:
            raise CoordinationAwayError(
                f"{self._place} has unknown content ({error}). It was not changed. Delete it if no "
                "other program needs it"
            ) from error
        if version >= self._version:
            self._version = version
            self._see(entries)
        return entries


def _decode(data_key: str, text: str) -> Entry:
    revision, _, value = text.partition(":")
    try:
        return Entry(int(revision), base64.b64decode(value, validate=True))
    except ValueError as error:
        if data_key == "uninstall":
            # A stored ConfigMap may have any text in this key, which nothing reads.
            return Entry(1, text.encode())
        raise ValueError(f"key {data_key!r}: {error}") from None


def encode_key(key: str) -> str:
    """The key in the ConfigMap for a key of Coordination. Raises Invalid if it is too long."""
    encoded = _PLAIN.sub(lambda match: "".join(f"_{b:02x}" for b in match[0].encode()), key)
    if len(encoded) > MAX_DATA_KEY:
        raise Invalid(f"the key {key[:32]!r}... is too long for a ConfigMap")
    return encoded


def decode_key(data_key: str) -> str:
    """The reverse of `encode_key`."""
    parts = _ESCAPE.split(data_key)
    raw = b"".join(
        bytes([int(part, 16)]) if index % 2 else part.encode() for index, part in enumerate(parts)
    )
    return raw.decode()
