"""The admitted interfaces, and their entries in the store."""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path

from weave_model.attachment import AttachmentKey, ContainerId
from weave_model.prefix import Prefix
from weave_npc.core.facts import PodKey
from weave_runtime.store import Format, Store, unreadable

STATE_FORMAT = Format(version=1, oldest_reader=1)


@dataclass(frozen=True, slots=True)
class Admitted:
    """One interface of a pod, with everything that a restart needs even
    without the pod's object."""

    pod: PodKey
    uid: str
    addresses: tuple[Prefix, ...]
    labels: dict[str, str]


class Interfaces:
    """The admitted interfaces. An index keeps the cost of a search independent of their number."""

    def __init__(self) -> None:
        self._by_key: dict[AttachmentKey, Admitted] = {}
        self._index: dict[PodKey | Prefix, dict[AttachmentKey, Admitted]] = {}

    def __len__(self) -> int:
        return len(self._by_key)

    def get(self, key: AttachmentKey) -> Admitted | None:
        """One interface."""
        return self._by_key.get(key)

    def of(self, *items: PodKey | Prefix) -> dict[AttachmentKey, Admitted]:
        """Those with one of these pods or addresses. Later changes do not affect the result."""
        return {key: each for item in items for key, each in self._index.get(item, {}).items()}

    def put(self, key: AttachmentKey, admitted: Admitted) -> None:
        """Adds or replaces one. It keeps its place among those of its pod."""
        self._unlist(key, _items(admitted))
        self._by_key[key] = admitted
        for item in _items(admitted):
            self._index.setdefault(item, {})[key] = admitted

    def pop(self, key: AttachmentKey) -> Admitted | None:
        """Removes one and returns it."""
        self._unlist(key, set())
        return self._by_key.pop(key, None)

    def _unlist(self, key: AttachmentKey, kept: set[PodKey | Prefix]) -> None:
        for item in _items(self._by_key[key]) - kept if key in self._by_key else ():
            del self._index[item][key]
            if not self._index[item]:
                del self._index[item]


def _items(admitted: Admitted) -> set[PodKey | Prefix]:
    return {admitted.pod, *admitted.addresses}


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
        "labels": admitted.labels,
    }
    return json.dumps(value).encode()


def boot_of(value: bytes) -> str:
    """The boot in which an entry was written. Empty: unknown."""
    return str(json.loads(value).get("boot", ""))


def decode(value: bytes) -> Admitted:
    """Reads the value of an entry."""
    found = json.loads(value)
    addresses = tuple(map(Prefix.parse, found["addresses"]))
    return Admitted(PodKey(*found["pod"]), found["uid"], addresses, dict(found["labels"]))
