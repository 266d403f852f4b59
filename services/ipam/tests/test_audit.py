"""Leaks, conflicts and unknown containers are distinguished. Only dead attachments are freed."""

from weave_ipam.audit.findings import YOUNG_S, Finding, Kind, Remedy, audit
from weave_ipam.audit.router_client import Attachment
from weave_ipam.core.values.records import Allocation
from weave_ipam.core.values.results import AddressConflict
from weave_ipam.testing.cluster import pod_key
from weave_model.attachment import NODE_CONTAINER_ID, AttachmentKey, Workload
from weave_model.peer import PeerName
from weave_model.prefix import Prefix

NOW = 1_000_000.0
BOOTED_AT = 10
ADDRESS = Prefix.parse("10.32.0.5")
OTHER = Prefix.parse("10.32.0.6")


def allocation(
    name: str = "a", *, generation: int = BOOTED_AT, age_s: float = 3600.0
) -> Allocation:
    return Allocation(pod_key(name), (ADDRESS,), Workload(), generation, NOW - age_s)


def attachment(name: str = "a", *addresses: Prefix, sandbox_exists: bool = True) -> Attachment:
    return Attachment(pod_key(name), addresses or (ADDRESS,), Workload(), sandbox_exists)


def findings(
    allocations: list[Allocation],
    attachments: list[Attachment],
    conflicts: tuple[AddressConflict, ...] = (),
) -> list[Finding]:
    return audit(allocations, attachments, conflicts, booted_at=BOOTED_AT, now=NOW)


def test_audit_accepts_an_allocated_and_attached_address() -> None:
    assert findings([allocation()], [attachment()]) == []


def test_an_allocation_whose_sandbox_is_gone_is_a_leak_to_free() -> None:
    [found] = findings([allocation()], [attachment(sandbox_exists=False)])

    assert (found.kind, found.remedy) == (Kind.LEAK, Remedy.RELEASE)
    assert found.generation == BOOTED_AT


def test_an_allocation_from_before_the_boot_is_a_leak_to_free() -> None:
    [found] = findings([allocation(generation=BOOTED_AT - 1)], [])

    assert found.remedy is Remedy.RELEASE


def test_audit_accepts_a_running_attachment_of_any_age() -> None:
    assert findings([allocation(generation=1)], [attachment()]) == []


def test_audit_reports_an_allocation_without_an_interface_but_does_not_free_it() -> None:
    [found] = findings([allocation()], [])

    assert (found.kind, found.remedy) == (Kind.LEAK, Remedy.NONE)
    assert "a" in found.advice


def test_audit_ignores_addresses_of_other_plugins_until_the_next_boot() -> None:
    """A bridge whose IPAM plugin is weave-ipam. The router does not know its interfaces."""
    held = [
        Allocation(pod_key(name, "lan"), (ADDRESS,), Workload(), generation, NOW - 3600)
        for name, generation in (("old", BOOTED_AT - 1), ("running", BOOTED_AT))
    ]

    [found] = findings(held, [])

    assert (found.key.container_id, found.remedy) == ("old", Remedy.RELEASE)


def test_audit_ignores_an_add_in_progress() -> None:
    assert findings([allocation(age_s=YOUNG_S / 2)], []) == []


def test_the_nodes_own_address_is_never_a_leak() -> None:
    own = AttachmentKey("weave", NODE_CONTAINER_ID, "weave")

    assert findings([Allocation(own, (ADDRESS,), Workload(), 1, 0.0)], []) == []


def test_audit_claims_addresses_of_running_attachments_without_allocation() -> None:
    [found] = findings([], [attachment()])

    assert (found.kind, found.remedy) == (Kind.UNKNOWN, Remedy.CLAIM)


def test_only_the_unknown_addresses_of_an_attachment_are_claimed() -> None:
    [found] = findings([allocation()], [attachment("a", ADDRESS, OTHER)])

    assert found.addresses == (OTHER,)


def test_audit_ignores_a_dead_attachment_without_an_allocation() -> None:
    assert findings([], [attachment(sandbox_exists=False)]) == []


def test_a_conflict_names_the_owner_and_what_to_do() -> None:
    owner = PeerName(b"\x02\0\0\0\0\x09")
    conflict = AddressConflict(ADDRESS, pod_key("a"), owner, NOW)

    [found] = findings([allocation()], [attachment()], (conflict,))

    assert found.kind is Kind.CONFLICT
    assert str(owner) in found.advice
    assert "delete the container a" in found.advice


def test_a_conflict_of_a_pod_names_the_pod() -> None:
    conflict = AddressConflict(ADDRESS, pod_key("a"), None, NOW)
    held = Allocation(pod_key("a"), (ADDRESS,), Workload("shop", "cart-0"), BOOTED_AT, NOW)

    [found] = findings([held], [attachment()], (conflict,))

    assert "10.32.0.5 belongs to no peer: delete the pod shop/cart-0" in found.advice


def test_conflict_of_the_nodes_own_address_needs_no_action() -> None:
    own = AttachmentKey("weave", NODE_CONTAINER_ID, "weave")
    conflict = AddressConflict(ADDRESS, own, PeerName(b"\x02\0\0\0\0\x09"), NOW)

    [found] = findings([Allocation(own, (ADDRESS,), Workload(), 1, NOW)], [], (conflict,))

    assert "delete" not in found.advice
    assert "this node takes another address by itself" in found.advice


def test_owner_reports_an_address_that_another_peer_uses() -> None:
    me, other = PeerName(b"\x02\0\0\0\0\x01"), PeerName(b"\x02\0\0\0\0\x09")
    conflict = AddressConflict(ADDRESS, pod_key("a"), me, NOW, also_at=other)

    [found] = findings([allocation()], [attachment()], (conflict,))

    assert f"10.32.0.5 is also in use at peer {other}" in found.advice


def test_findings_are_sorted_by_attachment() -> None:
    found = findings([], [attachment("b"), attachment("a", OTHER)])

    assert [finding.key.container_id for finding in found] == ["a", "b"]


def test_dead_sandbox_of_an_earlier_boot_does_not_free_a_renewed_allocation() -> None:
    """The container starts again, and the router has not got its new sandbox yet."""
    dead = Attachment(pod_key("a"), (ADDRESS,), Workload(), False, BOOTED_AT - 1)

    assert all(found.remedy is Remedy.NONE for found in findings([allocation()], [dead]))
