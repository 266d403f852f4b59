"""Identifies this machine, to detect a state that was copied from another one.

A copied disk contains the name and key of a peer. Two machines with one name would give the same
addresses to different pods. So the state contains the identity of the machine that wrote it.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path

_MACHINE_ID = Path("/etc/machine-id")
_DEVICES = Path("/sys/class/net")
# machine-id(5) says that the id itself must not leave the machine.
_LABEL = b"weave-net machine 1\0"


@dataclass(frozen=True, slots=True)
class Machine:
    """The identity of a machine. Unknown parts are empty."""

    # A hash of /etc/machine-id.
    id: str = ""
    # Hardware addresses of the network adapters. A copied virtual machine gets new ones.
    adapters: tuple[str, ...] = ()
    # The Kubernetes Node.
    node: str = ""
    node_uid: str = ""

    def is_copy_of(self, other: Machine, nodes: Mapping[str, str]) -> bool:
        """Whether `other` is certainly another machine. `nodes`: UIDs of the cluster's Nodes by
        name.

        On Kubernetes this is certain if both Nodes exist. Elsewhere the machine id and all adapters
        must differ, because one of them can change on the same machine.
        """
        if self.node and other.node:
            is_there = bool(other.node_uid) and nodes.get(other.node) == other.node_uid
            return self.node != other.node and is_there
        return bool(self.id and other.id) and self.id != other.id and self.has_other_adapters(other)

    def has_other_adapters(self, other: Machine) -> bool:
        """Whether both have network adapters, and none in common."""
        return bool(self.adapters and other.adapters) and not {*self.adapters} & {*other.adapters}

    def to_bytes(self) -> bytes:
        """The form in which the state keeps it."""
        return json.dumps(asdict(self)).encode()

    @classmethod
    def from_bytes(cls, data: bytes) -> Machine:
        """Reads the stored form. Unreadable data gives an unknown machine."""
        try:
            return cls.parse(data)
        except ValueError, TypeError, KeyError:
            return cls()

    @classmethod
    def parse(cls, data: bytes) -> Machine:
        """Reads the stored form. Raises ValueError, TypeError or KeyError."""
        fields = json.loads(data)
        return cls(
            id=str(fields["id"]),
            adapters=tuple(map(str, fields["adapters"])),
            node=str(fields["node"]),
            node_uid=str(fields["node_uid"]),
        )


def this_machine(
    node: str = "", node_uid: str = "", machine_id: Path = _MACHINE_ID, devices: Path = _DEVICES
) -> Machine:
    """Reads the identity of this machine as far as possible."""
    return Machine(_hashed_id(machine_id), tuple(sorted(_adapters(devices))), node, node_uid)


def _hashed_id(path: Path) -> str:
    try:
        text = path.read_bytes().strip()
    except OSError:
        return ""
    return hashlib.sha256(_LABEL + text).hexdigest()[:32] if text else ""


def _adapters(devices: Path) -> set[str]:
    found = set()
    for each in devices.glob("*"):
        # Virtual devices have no `device` entry. Their addresses may change at any time.
        try:
            if (each / "device").exists():
                found.add((each / "address").read_text().strip())
        except OSError:
            continue
    return found - {"", "00:00:00:00:00:00"}
