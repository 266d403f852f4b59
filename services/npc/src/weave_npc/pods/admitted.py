"""The entries of the admitted interfaces in the store."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

from weave_model.attachment import AttachmentKey, ContainerId
from weave_model.prefix import Prefix
from weave_npc.core.pods.directory import PodDirectory
from weave_npc.core.pods.interfaces import Admitted
from weave_policy.facts import PodKey
from weave_policy.sharing import shared_labels
from weave_runtime.lifecycle.boot import current_boot_id
from weave_runtime.store import Format, Store, unreadable
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

STATE_FORMAT = Format(version=1, oldest_reader=1)


class StoredInterfaces:
    """Keeps the store equal to the interfaces of the directory."""

    def __init__(self, store: Store, directory: PodDirectory) -> None:
        self._store = store
        self._directory = directory
        self._boot = current_boot_id()
        self._saving = asyncio.Lock()
        self._wanted = asyncio.Event()
        self.is_loaded = asyncio.Event()

    async def load(self) -> None:
        """Takes over what was admitted before a restart."""
        entries = {key_of(name): value for name, value in (await self._store.load()).items()}
        # No pod survives a boot. The removal of its entry may be lost in a power cut.
        ended = [key for key, value in entries.items() if boot_of(value) not in ("", self._boot)]
        self._directory.restore({key: decode(value) for key, value in entries.items()}, ended)
        self.is_loaded.set()

    async def save(self) -> None:
        """A restart knows all changes so far when this returns. Raises StoreError."""
        own = self._directory.own
        async with self._saving:
            found = {key: own.interfaces.all.get(key) for key in own.unstored}
            values = {entry_name(k): encode(v, self._boot) if v else None for k, v in found.items()}
            if values:
                await self._store.commit(values, until_boot=True)
            own.unstored -= {
                key for key, each in found.items() if own.interfaces.all.get(key) is each
            }

    def request(self) -> None:
        """Labels may have changed. Never blocks."""
        if self._directory.own.unstored:
            self._wanted.set()

    async def run(self) -> None:
        """Saves on request until it is cancelled."""
        saving = Retried("store the pods of this node")
        while True:
            await is_set_within(self._wanted, saving.retry_s)
            self._wanted.clear()
            with saving.attempt():
                await self.save()


async def prepare(store: Store, state_dir: Path) -> None:
    """Sets unreadable entries aside. Their pods are found by their objects. Raises StoreError."""
    await unreadable.set_aside(store, state_dir, lambda name, value: (key_of(name), decode(value)))


def entry_name(key: AttachmentKey) -> str:
    """The name of the entry of an interface."""
    return f"{key.network}/{key.container_id}/{key.interface}"


def key_of(name: str) -> AttachmentKey:
    """The interface of an entry."""
    network, container, interface = name.split("/")
    return AttachmentKey(network, ContainerId(container), interface)


def encode(admitted: Admitted, boot: str) -> bytes:
    """The value of an entry. `boot`: the current boot of the machine."""
    value = {
        "boot": boot,
        "pod": list(admitted.pod),
        "uid": admitted.uid,
        "addresses": list(map(str, admitted.addresses)),
        "labels": dict(admitted.labels.items()),
    }
    return json.dumps(value).encode()


def boot_of(value: bytes) -> str:
    """The boot in which an entry was written. Empty: unknown."""
    return str(json.loads(value).get("boot", ""))


def decode(value: bytes) -> Admitted:
    """Reads the value of an entry."""
    found = json.loads(value)
    addresses = tuple(map(Prefix.parse, found["addresses"]))
    labels = shared_labels(tuple(sorted(dict(found["labels"]).items())))
    return Admitted(PodKey(*found["pod"]), found["uid"], addresses, labels)
