"""The attachments of this node and the two-phase attach as a state machine (docs/adr/0003).

    begin_prepare -> PREPARING -> prepared -> PREPARED -> activate -> ACTIVE
                         |                        |                      |
                         +------- forget ---------+------ forget --------+

A record exists from before the first change of a kernel object until after the last one. So the
planner never mistakes an attach in progress for drift. Generations put ADD and DEL in order: they
grow with each allocation.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Any

from weave_model.attachment import AttachmentKey, Route, Workload
from weave_model.errors import Aborted, Absent, Conflict, Invalid
from weave_model.host_ports import Forward, HostPort, forwards
from weave_model.prefix import Family, Prefix
from weave_router.core import naming
from weave_router.core.attach.identity import SandboxIdentity

_UNKNOWN_WORKLOAD = Workload()


class Phase(enum.StrEnum):
    """The phase of an attach."""

    PREPARING = "preparing"
    PREPARED = "prepared"
    ACTIVE = "active"


class Standing(enum.Enum):
    """How much of an attachment the kernel still has."""

    WHOLE = enum.auto()
    # The sandbox exists, but the link is gone.
    WITHOUT_LINK = enum.auto()
    # The sandbox is gone. Its path may lead to another one now.
    DEAD = enum.auto()


@dataclass(frozen=True, slots=True)
class Attachment:
    """A requested attachment. Raises ValueError for addresses that an interface cannot have."""

    key: AttachmentKey
    # /32 and /128, at most one per family. Without `mac`, the first gives the hardware address.
    addresses: tuple[Prefix, ...]
    # Empty: default routes, or only those to the overlay if the pod has other interfaces.
    routes: tuple[Route, ...] = ()
    no_routes: bool = False
    # 0: the MTU of the overlay.
    mtu: int = 0
    # Empty: derived from the first address.
    mac: bytes = b""
    workload: Workload = _UNKNOWN_WORKLOAD
    # 0: unknown, because the state was rebuilt from the kernel.
    generation: int = 0
    netns_path: str = ""
    # They give the addresses their prefix lengths. The store does not keep them.
    subnets: tuple[Prefix, ...] = ()
    host_ports: tuple[HostPort, ...] = ()

    def __post_init__(self) -> None:
        if not self.addresses:
            raise ValueError(f"attachment {self.key} has no address")
        for address in self.addresses:
            if not address.is_host:
                raise ValueError(f"address {address} of {self.key} is not a single address")
        families = [address.family for address in self.addresses]
        if len(families) != len(set(families)):
            raise ValueError(f"attachment {self.key} has two addresses of one family")
        if self.mac and (len(self.mac) != 6 or self.mac[0] & 1 or not any(self.mac)):
            mac = self.mac.hex(":")
            raise ValueError(f"{mac!r} of {self.key} is not a unicast hardware address")
        naming.alias(self.key)

    @property
    def hardware_address(self) -> bytes:
        """The requested hardware address, or the one derived from the first address."""
        return self.mac or naming.pod_mac(self.addresses[0])

    @property
    def forwards(self) -> frozenset[Forward]:
        """Its host ports in each family."""
        addresses = [str(each) for each in self.addresses] if self.host_ports else []
        return frozenset(forwards(self.host_ports, addresses))

    @property
    def has_lost_name(self) -> bool:
        """Whether it was rebuilt from the kernel, and its workload is still unknown."""
        return not self.generation and self.workload == _UNKNOWN_WORKLOAD

    def has_family(self, family: Family) -> bool:
        """Whether it has an address of this family."""
        return any(address.family is family for address in self.addresses)


@dataclass(frozen=True, slots=True)
class Record:
    """An attachment and its objects in the kernel. `mtu` is that of its link."""

    attachment: Attachment
    link: str
    phase: Phase
    mtu: int
    # Routes as installed in the sandbox, with defaults filled in.
    routes: tuple[Route, ...] = ()
    # The hardware address that the pod set on its interface. Empty: that of the attachment.
    mac: bytes = b""
    # The sandbox of the pod's end. None: unknown, after an upgrade or a loss of state.
    identity: SandboxIdentity | None = None
    # The sandbox has other interfaces, so this one has its own routing table there.
    is_separate: bool = False

    @property
    def hardware_address(self) -> bytes:
        """The hardware address of the interface in the sandbox."""
        return self.mac or self.attachment.hardware_address

    @property
    def key(self) -> AttachmentKey:
        """The key of the attachment."""
        return self.attachment.key


class Attachments:
    """All attachments of the node by key. Does no I/O.

    Addresses and links are indexed, so the cost of an attach does not grow with the number of pods.
    """

    def __init__(self, records: Iterable[Record] = ()) -> None:
        self._records: dict[AttachmentKey, Record] = {}
        # An item has several keys only if the store or the kernel is inconsistent.
        self._by_address: dict[Prefix, list[AttachmentKey]] = {}
        self._by_link: dict[str, list[AttachmentKey]] = {}
        for record in records:
            self._put(record)

    def __iter__(self) -> Iterator[Record]:
        return iter(self._records.values())

    def __len__(self) -> int:
        return len(self._records)

    def get(self, key: AttachmentKey) -> Record | None:
        """The record of a key."""
        return self._records.get(key)

    def of_link(self, link: str) -> Record | None:
        """The record whose host end has this name."""
        return next((self._records[key] for key in self._by_link.get(link, ())), None)

    def adopt(self, record: Record) -> None:
        """Adds a record from the store or the kernel."""
        self._put(record)

    def existing(self, wanted: Attachment) -> Record | None:
        """The record that already fulfils an equal request. None: the attachment must be prepared.

        Raises Conflict if the key is attached with other properties, and Aborted if a newer
        generation is attached.
        """
        record = self._records.get(wanted.key)
        if record is None:
            return None
        held = record.attachment
        if wanted.generation and held.generation > wanted.generation:
            raise Aborted(
                f"{wanted.key} is attached with generation {held.generation}, "
                f"newer than {wanted.generation}"
            )
        if set(held.addresses) != set(wanted.addresses):
            had = ", ".join(map(str, held.addresses))
            raise Conflict(f"{wanted.key} is attached with {had}; detach it first")
        for other, asked, word in (
            (held.mac, wanted.mac, "hardware address"),
            (held.mtu, wanted.mtu, "MTU"),
            ((held.routes, held.no_routes), (wanted.routes, wanted.no_routes), "routes"),
        ):
            if held.generation and other != asked:
                raise Conflict(f"{wanted.key} is attached with another {word}; detach it first")
        return record

    def link_of(self, address: Prefix) -> str:
        """The host end of the attachment with this address. Empty: there is none."""
        return next((self._records[key].link for key in self._by_address.get(address, ())), "")

    def holder_of(self, address: Prefix, besides: AttachmentKey) -> Record | None:
        """The record of another attachment with this address."""
        keys = self._by_address.get(address, ())
        return next((self._records[key] for key in keys if key != besides), None)

    def is_narrowest(self, record: Record) -> bool:
        """Whether each other open port has a larger MTU."""
        others = (each for each in self if each.key != record.key and each.phase is Phase.ACTIVE)
        return all(each.mtu > record.mtu for each in others)

    def free_link_name(self, key: AttachmentKey) -> str:
        """A name for the host end that no other attachment has."""
        attempt = 0
        while any(other != key for other in self._by_link.get(naming.pod_link(key, attempt), ())):
            attempt += 1
        return naming.pod_link(key, attempt)

    def begin_prepare(self, wanted: Attachment, link: str, mtu: int) -> Record:
        """Records the start of a prepare. Raises Conflict if one of its addresses is taken."""
        for address in wanted.addresses:
            other = self.holder_of(address, wanted.key)
            if other is not None:
                raise Conflict(f"address {address} is attached to {other.key}")
        record = Record(wanted, link, Phase.PREPARING, wanted.mtu or mtu)
        self._put(record)
        return record

    def prepared(
        self,
        key: AttachmentKey,
        routes: tuple[Route, ...],
        identity: SandboxIdentity,
        *,
        is_separate: bool = False,
    ) -> Record:
        """Records that the interface is configured, and in which sandbox."""
        record = replace(
            self._records[key],
            phase=Phase.PREPARED,
            routes=routes,
            identity=identity,
            is_separate=is_separate,
        )
        self._put(record)
        return record

    def renew(self, record: Record, wanted: Attachment) -> Record:
        """Takes the other properties of an equal, newer request."""
        renewed = replace(record, attachment=wanted)
        self._put(renewed)
        return renewed

    def to_activate(self, key: AttachmentKey, generation: int) -> Record:
        """The record whose port may open.

        Raises Absent if it is not prepared, and Aborted if it was prepared again in the meantime.
        """
        record = self._records.get(key)
        if record is None or record.phase is Phase.PREPARING:
            raise Absent(f"{key} is not prepared")
        held = record.attachment.generation
        if held and generation != held:
            raise Aborted(f"{key} was prepared with generation {held}, not {generation}")
        return record

    def activated(self, record: Record) -> Record:
        """Records that the port is open."""
        opened = replace(record, phase=Phase.ACTIVE)
        self._put(opened)
        return opened

    def forget(self, key: AttachmentKey) -> Record | None:
        """Removes a record and returns it."""
        record = self._records.pop(key, None)
        if record is not None:
            self._unlist(record)
        return record

    def _put(self, record: Record) -> None:
        before = self._records.get(record.key)
        if before is not None:
            self._unlist(before)
        self._records[record.key] = record
        for index, item in self._held(record):
            index.setdefault(item, []).append(record.key)

    def _unlist(self, record: Record) -> None:
        for index, item in self._held(record):
            index[item].remove(record.key)
            if not index[item]:
                del index[item]

    def _held(self, record: Record) -> Iterator[tuple[dict[Any, list[AttachmentKey]], Any]]:
        for address in record.attachment.addresses:
            yield self._by_address, address
        yield self._by_link, record.link


def check_addresses(attachment: Attachment, universes: Iterable[Prefix]) -> None:
    """Raises Invalid for an address outside the universe, because no other node could reach it."""
    ranges = list(universes)
    for address in attachment.addresses:
        if not any(universe.contains(address) for universe in ranges):
            raise Invalid(
                f"address {address} of {attachment.key} is outside "
                f"{', '.join(map(str, ranges)) or 'every range'}"
            )
