"""Messages of the gRPC interface. `weave_runtime.rpc.messages` has those of several services."""

from __future__ import annotations

from collections.abc import Iterable

from weave.ipam.v1 import ipam_pb2
from weave_ipam.audit.findings import Finding
from weave_ipam.core.values.records import Allocation
from weave_ipam.core.values.results import AddressConflict, FamilyStatus, Share
from weave_model.errors import Invalid
from weave_model.prefix import Family, Prefix, format_address
from weave_model.ring import OwnedBlock, RingView
from weave_runtime.rpc.messages import read_prefix, write_key, write_time, write_workload


def read_subnet(text: str, field: str) -> Prefix:
    """Reads a prefix with more than one address. Raises Invalid."""
    prefix = read_prefix(text, field)
    if prefix.size < 4:
        raise Invalid(
            f"{field}: subnet {prefix} is too small: it has no address besides its first and last"
        )
    return prefix


def one_per_family(prefixes: Iterable[Prefix], what: str) -> tuple[Prefix, ...]:
    """Returns the prefixes, IPv4 first. Raises Invalid if two are of one family."""
    chosen: dict[Family, Prefix] = {}
    for prefix in prefixes:
        if prefix.family in chosen:
            raise Invalid(f"two {what} of one family: {chosen[prefix.family]} and {prefix}")
        chosen[prefix.family] = prefix
    return tuple(chosen[family] for family in sorted(chosen))


def view_to_proto(view: RingView) -> ipam_pb2.RingView:
    """Converts the ring of one family to its message."""
    return ipam_pb2.RingView(
        family=view.family,
        universe=str(view.universe),
        blocks=[owned_to_proto(block) for block in view.blocks],
    )


def owned_to_proto(block: OwnedBlock) -> ipam_pb2.OwnedBlock:
    """Converts a block to its message."""
    return ipam_pb2.OwnedBlock(prefix=str(block.prefix), owner=str(block.owner))


def family_to_proto(
    status: FamilyStatus, *, is_brief: bool = False
) -> ipam_pb2.GetStatusResponse.Family:
    """Converts the status of one family to its message."""
    return ipam_pb2.GetStatusResponse.Family(
        family=status.universe.family,
        universe=str(status.universe),
        default_subnet=str(status.default_subnet),
        status=(status.exhausted if status.ready else "") or status.status,
        ready=status.ready and not status.exhausted,
        shares=() if is_brief else map(_share, status.shares),
        ring=view_to_proto(status.ring) if status.ring and not is_brief else None,
        active=status.active,
        quarantined=status.quarantined,
        conflicting=len(status.conflicting),
        free=str(status.free),
        pending=status.pending,
        conflicts=[*map(_conflict_text, status.conflicting), *status.troubles],
        exhausted=bool(status.exhausted),
        scarcity=status.scarcity,
    )


def finding_to_proto(finding: Finding, *, repaired: bool) -> ipam_pb2.CheckResponse.Finding:
    """Converts a finding to its message."""
    return ipam_pb2.CheckResponse.Finding(
        kind=finding.kind,
        key=write_key(finding.key),
        addresses=map(str, finding.addresses),
        since_unix_s=finding.since,
        since=write_time(finding.since),
        advice=finding.advice,
        repaired=repaired,
    )


def allocation_to_proto(allocation: Allocation) -> ipam_pb2.Allocation:
    """Converts an allocation to its message."""
    return ipam_pb2.Allocation(
        key=write_key(allocation.key),
        workload=write_workload(allocation.workload),
        addresses=map(str, allocation.addresses),
        generation=allocation.generation,
        since_unix_s=allocation.since,
        since=write_time(allocation.since),
    )


def _share(share: Share) -> ipam_pb2.GetStatusResponse.Share:
    return ipam_pb2.GetStatusResponse.Share(
        peer=str(share.peer),
        nickname=share.nickname,
        reachable=share.reachable,
        self=share.self_,
        addresses=str(share.addresses),
        fraction=share.fraction,
    )


def _conflict_text(conflict: AddressConflict) -> str:
    address = format_address(conflict.address.family, conflict.address.address)
    if conflict.also_at is not None:
        return f"{address} in use by {conflict.key} is also in use at peer {conflict.also_at}"
    owner = f"owned by peer {conflict.owner}" if conflict.owner else "owned by no peer"
    return f"{address} in use by {conflict.key} is {owner}"
