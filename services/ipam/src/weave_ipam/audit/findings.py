"""Compares allocations with the attachments in the kernel, and finds leaks and conflicts. No I/O.

An allocation is leaked only if there is proof: its network namespace is gone although the router
still knows the interface, or the allocation is older than the boot. A missing interface alone
proves nothing: it is reported but not repaired. In networks of other plugins it means nothing,
because the router does not know their interfaces.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable
from dataclasses import dataclass

from weave_ipam.audit.router_client import Attachment
from weave_ipam.core.values.records import Allocation
from weave_ipam.core.values.results import AddressConflict
from weave_model.attachment import NODE_CONTAINER_ID, AttachmentKey, Workload, own_networks
from weave_model.prefix import Prefix, format_address

# An ADD has seconds between Allocate and Prepare, and a DEL between Detach and Release.
YOUNG_S = 60.0


class Kind(enum.StrEnum):
    """The kind of a finding."""

    LEAK = "leak"
    CONFLICT = "conflict"
    UNKNOWN = "unknown"


class Remedy(enum.Enum):
    """What a repair may do with a finding."""

    NONE = enum.auto()
    RELEASE = enum.auto()
    CLAIM = enum.auto()


@dataclass(frozen=True, slots=True)
class Finding:
    """One leaked or conflicting address."""

    kind: Kind
    key: AttachmentKey
    addresses: tuple[Prefix, ...]
    # Unix seconds. 0: unknown.
    since: float
    advice: str
    remedy: Remedy
    generation: int = 0
    workload: Workload | None = None


def audit(
    allocations: Iterable[Allocation],
    attachments: Iterable[Attachment],
    conflicts: Iterable[AddressConflict],
    *,
    booted_at: int,
    now: float,
) -> list[Finding]:
    """Returns all findings, sorted by key. Allocations with a generation below `booted_at` are
    older than the boot of this machine.
    """
    by_key = {allocation.key: allocation for allocation in allocations}
    attached = {attachment.key: attachment for attachment in attachments}
    networks = own_networks(key.network for key in attached)
    findings = [
        finding
        for key, allocation in by_key.items()
        if (finding := _judge(allocation, attached.get(key), booted_at, now)) is not None
        and (finding.remedy is not Remedy.NONE or key.network in networks)
    ]
    findings += [
        finding
        for key, attachment in attached.items()
        if (finding := _judge_attachment(attachment, by_key.get(key))) is not None
    ]
    findings += [_conflict(conflict, by_key.get(conflict.key)) for conflict in conflicts]
    return sorted(findings, key=lambda finding: (finding.key, finding.kind))


def _judge(
    allocation: Allocation, attachment: Attachment | None, booted_at: int, now: float
) -> Finding | None:
    if allocation.key.container_id == NODE_CONTAINER_ID:
        return None
    if attachment is not None and 0 < attachment.generation < booted_at <= allocation.generation:
        return None  # The container starts again, and the router still has its old sandbox.
    if attachment is not None and not attachment.sandbox_exists:
        return _leak(allocation, "its sandbox is gone", Remedy.RELEASE)
    if attachment is not None:
        return None
    if allocation.generation < booted_at:
        return _leak(allocation, "it dates from before this machine started", Remedy.RELEASE)
    if now - allocation.since < YOUNG_S:
        return None
    return _leak(allocation, "the router has no interface for it", Remedy.NONE)


def _leak(allocation: Allocation, why: str, remedy: Remedy) -> Finding:
    what = (
        "weave ipam check --repair frees it"
        if remedy is Remedy.RELEASE
        else f"if container {allocation.key.container_id} is gone, DEL or GC of the container "
        "runtime frees it"
    )
    return Finding(
        Kind.LEAK,
        allocation.key,
        allocation.addresses,
        allocation.since,
        f"{why}: {what}",
        remedy,
        allocation.generation,
    )


def _judge_attachment(attachment: Attachment, allocation: Allocation | None) -> Finding | None:
    held = set(allocation.addresses) if allocation else set[Prefix]()
    unknown = tuple(a for a in attachment.addresses if a not in held)
    if not unknown or not attachment.sandbox_exists:
        return None
    return Finding(
        Kind.UNKNOWN,
        attachment.key,
        unknown,
        0.0,
        "in use but not allocated: weave ipam check --repair records it",
        Remedy.CLAIM,
        workload=attachment.workload,
    )


def _conflict(conflict: AddressConflict, allocation: Allocation | None) -> Finding:
    owner = f"peer {conflict.owner}" if conflict.owner else "no peer"
    address = format_address(conflict.address.family, conflict.address.address)
    if conflict.also_at is not None:
        advice = (
            f"{address} is also in use at peer {conflict.also_at}: "
            "weave ipam check there names the pod to delete"
        )
        return _conflict_finding(conflict, advice)
    workload = allocation.workload if allocation is not None else Workload()
    if conflict.key.container_id == NODE_CONTAINER_ID:
        remedy = "this node takes another address by itself as soon as one is free"
    else:
        what = (
            f"pod {workload.namespace}/{workload.name}"
            if workload.name
            else f"container {conflict.key.container_id}"
        )
        remedy = f"delete the {what}; its successor gets an address of this peer"
    return _conflict_finding(conflict, f"{address} belongs to {owner}: {remedy}")


def _conflict_finding(conflict: AddressConflict, advice: str) -> Finding:
    return Finding(
        Kind.CONFLICT, conflict.key, (conflict.address,), conflict.since, advice, Remedy.NONE
    )
