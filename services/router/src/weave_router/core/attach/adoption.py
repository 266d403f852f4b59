"""Rebuilds the attachments of this node from what the kernel still shows.

This helps after a loss of all state. The alias of a host end names its attachment. The permanent
neighbour entries are the pod's addresses. A binding shows that the port was open.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace

from weave_model.attachment import Route
from weave_model.prefix import Prefix
from weave_router.core import naming
from weave_router.core.attach.attachments import Attachment, Phase, Record
from weave_router.core.attach.identity import SandboxIdentity
from weave_router.core.state import Binding, KernelState, Link


@dataclass(frozen=True, slots=True)
class Evidence:
    """A pod's link, and what was found in its sandbox if the router could enter it."""

    link: Link
    netns_path: str
    mtu: int
    routes: tuple[Route, ...]
    identity: SandboxIdentity | None = None
    is_separate: bool = False


def rebuild(evidence: Evidence, found: KernelState) -> Record | None:
    """The record of a link that is not in the store. None if the link never got its address."""
    key = naming.parse_alias(evidence.link.alias)
    entries = sorted(
        (entry.address, entry.mac) for entry in found.neighbours if entry.link == evidence.link.name
    )
    if key is None or not entries:
        return None
    addresses = tuple(address for address, _ in entries)
    mac = entries[0][1]
    try:
        attachment = Attachment(key, addresses, netns_path=evidence.netns_path)
        if attachment.hardware_address != mac:
            attachment = replace(attachment, mac=mac)
    except ValueError:
        return None
    return Record(
        attachment=attachment,
        link=evidence.link.name,
        phase=Phase.ACTIVE if is_open(evidence.link.name, addresses, found) else Phase.PREPARED,
        mtu=evidence.mtu or evidence.link.mtu,
        routes=tuple(r for r in evidence.routes if attachment.has_family(r.destination.family)),
        identity=evidence.identity,
        is_separate=evidence.is_separate,
    )


def confirmed(record: Record, found: KernelState) -> Record:
    """Corrects the phase of a record by what the kernel shows.

    The store is written after the kernel. So after a crash a record may say that an open port is
    closed.
    """
    if record.phase is Phase.PREPARED and is_open(record.link, record.attachment.addresses, found):
        return replace(record, phase=Phase.ACTIVE)
    return record


def is_open(link: str, addresses: Iterable[Prefix], found: KernelState) -> bool:
    """Whether the port of this link has a binding for each of its addresses."""
    bound = {
        element.address
        for elements in found.sets.values()
        for element in elements
        if isinstance(element, Binding) and element.link == link
    }
    return set(addresses) <= bound
