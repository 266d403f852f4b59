"""How each kind of request is checked, and how it is tried.

A try changes nothing unless it succeeds. So a cancelled request leaves nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from weave_ipam.core.pool.pool import Pool
from weave_ipam.core.pool.space import allocatable
from weave_ipam.core.requests.kinds import AllocateRequest, Waiting
from weave_ipam.core.requests.ledger import Ledger
from weave_ipam.core.values.options import FamilyOptions
from weave_ipam.core.values.records import Allocation
from weave_ipam.core.values.results import Allocated, IssuedAddress
from weave_model.attachment import AttachmentKey
from weave_model.errors import Conflict, DomainError, Exhausted, Invalid
from weave_model.prefix import Family, Prefix, format_address


def by_family(
    prefixes: Iterable[Prefix], pools: Mapping[Family, Pool], what: str
) -> dict[Family, Prefix]:
    """Returns the prefixes by their families. Raises Invalid for two prefixes of one family, and
    for a prefix outside the range."""
    found: dict[Family, Prefix] = {}
    for prefix in prefixes:
        pool = pools.get(prefix.family)
        if pool is None:
            raise Invalid(f"{what} {prefix}: no IPv{int(prefix.family)} range is configured")
        if not prefix.overlaps(pool.options.universe):
            raise Invalid(f"range {prefix} out of bounds: {pool.options.universe}")
        if prefix.family in found:
            raise Invalid(f"{what} {prefix}: {found[prefix.family]} was given for the same family")
        found[prefix.family] = prefix
    return found


def check_requested(
    requested: Mapping[Family, Prefix],
    subnets: Mapping[Family, Prefix],
    pools: Mapping[Family, Pool],
) -> None:
    """Raises Invalid if an entry is not a single address, if no pod can have the address, or if it
    is outside the requested subnet."""
    for family, address in requested.items():
        if not address.is_host:
            raise Invalid(f"requested address {address} is not a single address")
        universe = pools[family].options.universe
        first, end = allocatable(universe)
        if not first <= address.address < end:
            raise Invalid(
                f"no pod can have {format_address(family, address.address)}: it is the first or the"
                f" last address of {universe}"
            )
        subnet = subnets.get(family)
        if subnet is not None and not subnet.contains(address):
            raise Invalid(f"requested address {address} lies outside the subnet {subnet}")


def subnet_of(wanted: AllocateRequest, options: FamilyOptions) -> Prefix:
    """Returns the subnet in which the request needs an address of this family.

    If the request names no subnet, this is the default subnet. If it names an address outside the
    default subnet, this is the whole range.
    """
    subnet = wanted.subnets.get(options.family)
    if subnet is not None:
        return subnet
    address = wanted.requested.get(options.family)
    if address is not None and not options.default_subnet.contains(address):
        return options.universe
    return options.default_subnet


def held_already(
    wanted: AllocateRequest, options: FamilyOptions, allocation: Allocation | None
) -> IssuedAddress | None:
    """Returns the address of this family that the attachment already has. None: it has none. Raises
    Conflict if it does not fit the request."""
    held = [
        address
        for address in (allocation.addresses if allocation is not None else ())
        if address.family is options.family
    ]
    if not held:
        return None
    subnet, requested = subnet_of(wanted, options), wanted.requested.get(options.family)
    for address in held:
        if requested == address or (requested is None and subnet.contains(address)):
            return IssuedAddress(address, subnet)
        # The default subnet may have changed since the allocation.
        is_any = requested is None and options.family not in wanted.subnets
        if is_any and options.universe.contains(address):
            return IssuedAddress(address, options.universe)
    raise Conflict(f"attachment {wanted.key} already has {held[0]}, not {requested or subnet}")


def find_address(wanted: AllocateRequest, pool: Pool, waiting: Waiting) -> Prefix | None:
    """Returns an address of one family for the request. None: the request has to wait, and
    `waiting` gets the reasons. Raises Exhausted or Conflict if it must not wait."""
    requested = wanted.requested.get(pool.family)
    if requested is not None:
        if pool.space.is_reserved(requested.address):
            text = format_address(pool.family, requested.address)
            raise Conflict(f"address {text} is reserved for Services or probes: choose another one")
        # A pod that was created again gets its old address even during the quarantine. The router
        # ends the old connections when it attaches the address.
        may_be_quarantined = pool.space.is_known_to(requested.address, wanted.workload)
        return (
            requested
            if _is_obtainable(requested, pool, waiting, may_be_quarantined=may_be_quarantined)
            else None
        )
    subnet = subnet_of(wanted, pool.options)
    address = pool.space.find(subnet)
    if address is not None:
        return Prefix.host(pool.family, address)
    within = subnet if pool.options.universe.contains(subnet) else pool.options.universe
    refusal = pool.block_requests.refusal(within)
    if refusal is not None and not pool.space.has_quarantined(within):
        told = f" ({refusal})" if refusal else ""
        raise Exhausted(f"no free address is left in {subnet}: all peers were asked{told}")
    waiting.prefixes.append(within)
    waiting.reasons.append(f"a free address in {subnet}")
    return None


def check_claim(pool: Pool, address: Prefix, waiting: Waiting) -> None:
    """Checks whether an address in use can be recorded now. If not, `waiting` gets the reasons.
    Raises Conflict if the address belongs to another attachment or peer."""
    _is_obtainable(address, pool, waiting, may_be_quarantined=True)


def check_kept(pool: Pool, address: Prefix, waiting: Waiting) -> None:
    """Checks whether a restarted container can use its old address again. If not, `waiting` gets
    the reasons. Raises Conflict if the address belongs to another peer now."""
    _is_owned(address, pool, waiting, may_be_quarantined=True)


def _is_obtainable(
    address: Prefix, pool: Pool, waiting: Waiting, *, may_be_quarantined: bool
) -> bool:
    number, space = address.address, pool.space
    if number in space.used:
        text = format_address(address.family, number)
        raise Conflict(f"address {text} is already owned by {space.used[number]}")
    return _is_owned(address, pool, waiting, may_be_quarantined=may_be_quarantined)


def _is_owned(address: Prefix, pool: Pool, waiting: Waiting, *, may_be_quarantined: bool) -> bool:
    number, space = address.address, pool.space
    text = format_address(address.family, number)
    if space.is_held(number):
        if may_be_quarantined or number not in space.quarantined:
            return True
        waiting.reasons.append(
            f"address {text}, which was released and is quarantined for {pool.quarantine}"
        )
        return False
    refusal = pool.block_requests.refusal(address)
    if refusal and not pool.block_requests.is_quarantined(address):
        raise Conflict(
            f"address {text} is owned by other peer {pool.owner_label(number)} - {refusal}"
        )
    waiting.prefixes.append(address)
    why = f" - {refusal}" if refusal else ""
    waiting.reasons.append(f"address {text} from {pool.owner_label(number)}{why}")
    return False


def allocated(
    wanted: AllocateRequest, pools: Iterable[Pool], allocation: Allocation
) -> Allocated | DomainError:
    """Returns the answer for an attachment that has an address of each family."""
    issued = [held_already(wanted, pool.options, allocation) for pool in pools]
    return Allocated(tuple(one for one in issued if one is not None), allocation.generation)


def check_unheld(ledger: Ledger, key: AttachmentKey, addresses: Iterable[Prefix]) -> None:
    """Raises Conflict if another attachment on this node has one of the addresses."""
    for address in addresses:
        holder = ledger.holder(address)
        if holder is not None and holder != key:
            text = format_address(address.family, address.address)
            raise Conflict(f"address {text} is already owned by {holder}")
