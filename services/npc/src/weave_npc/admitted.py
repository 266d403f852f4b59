"""The admitted interfaces as they are stored, one entry each."""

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
