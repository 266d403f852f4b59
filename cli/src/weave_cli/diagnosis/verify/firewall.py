"""Compares the tables of nftables with interfaces, ring, peers and policies."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from weave_cli.diagnosis.verify.beliefs import Beliefs, Pod, bare
from weave_cli.diagnosis.verify.seen import Element, Seen, Table
from weave_model.prefix import Family, Prefix, coalesce, cover, subtract

GUARD, POLICIES = "weave", "weave-npc"
# The sets that the comparison needs, by table.
SETS = {
    GUARD: [f"{stem}{f}" for stem in ("bindings", "peers", "local", "remote") for f in Family],
    POLICIES: [f"{stem}{f}" for stem in ("from", "to") for f in Family],
}
# The longest name of a device with the terminating zero (IFNAMSIZ), and a hardware address that
# ends at a multiple of four bytes.
_NAME_OCTETS, _MAC_OCTETS = 16, 8


def differences(beliefs: Beliefs, seen: Seen) -> Iterator[str]:
    """One for a table that does not exist, otherwise those of its contents."""
    has_policies = beliefs.answers.npc is not None
    for name in (GUARD, POLICIES) if has_policies else (GUARD,):
        if name not in seen.tables:
            yield f"the table inet {name} does not exist"
            continue
        table = seen.tables[name]
        for chain in sorted(table.hooked):
            if not table.rules[chain]:
                yield f"the chain {chain} of the table inet {name} has no rules"
        # Without its device, a pod needs no entries.
        pods = [pod for pod in beliefs.pods if pod.item.host_interface in seen.devices]
        if name == POLICIES:
            yield from _policies(pods, table)
        else:
            yield from _bindings(pods, table)
            yield from _blocks(beliefs, table)
            yield from _peers(beliefs, table)


def _bindings(pods: Iterable[Pod], table: Table) -> Iterator[str]:
    bindings = {element.key for f in Family for element in table.sets[f"bindings{f}"]}
    for pod in pods:
        for address in pod.addresses:
            if _binding(pod, address) not in bindings:
                yield f"the firewall drops packets from {pod.at(address)} as forged"


def _blocks(beliefs: Beliefs, table: Table) -> Iterator[str]:
    ipam = beliefs.answers.ipam
    assert ipam is not None
    blocks = beliefs.blocks()
    own = blocks.pop(ipam.name, [])
    others = [block for each in blocks.values() for block in each]
    for stem, expected, owner in (("local", own, "this node"), ("remote", others, "another node")):
        for family in Family:
            found = ranges(table.sets[f"{stem}{family}"], family)
            wanted = [block for block in expected if block.family is family]
            # One is enough: a range can have many parts.
            for block in subtract(wanted, found)[:1]:
                yield f"the firewall does not know that {block} belongs to {owner}"
            for block in subtract(found, wanted)[:1]:
                yield f"the firewall has {block} as a block of {owner}, but the ring does not"


def _peers(beliefs: Beliefs, table: Table) -> Iterator[str]:
    accepted = {element.key for f in Family for element in table.sets[f"peers{f}"]}
    for peer in beliefs.peers():
        for end in sorted(peer.ends):
            if end.to_bytes() not in accepted:
                yield f"the firewall refuses the tunnel of {peer.hop} ({bare(end)})"


def _policies(pods: Iterable[Pod], table: Table) -> Iterator[str]:
    """Whether packets of each pod reach its policies. npc itself compares the rules of these."""
    chains = {name: {e.key: e.chain for e in elements} for name, elements in table.sets.items()}
    for pod in pods:
        # A pod without a name is unknown to Kubernetes.
        for address in pod.addresses if pod.item.attachment.workload.name else ():
            for stem in ("from", "to"):
                chain = chains[f"{stem}{address.family}"].get(address.to_bytes(), "")
                if not table.rules.get(chain):
                    yield f"no network policies apply to packets {stem} {pod.at(address)}"


def _binding(pod: Pod, address: Prefix) -> bytes:
    """Device, hardware address and address, as the kernel stores them."""
    device = pod.item.host_interface.encode().ljust(_NAME_OCTETS, b"\0")
    mac = bytes.fromhex(pod.item.attachment.mac.replace(":", "")).ljust(_MAC_OCTETS, b"\0")
    return device + mac + address.to_bytes()


def ranges(elements: Sequence[Element], family: Family) -> list[Prefix]:
    """The contents of a set of ranges."""
    found: list[Prefix] = []
    start = None
    # A range may begin where the one before ends.
    for element in sorted(elements, key=lambda each: (each.key, not each.is_end)):
        at = int.from_bytes(element.key, "big")
        if start is not None:
            found.extend(cover(family, start, at))
        start = None if element.is_end else at
    if start is not None:
        found.extend(cover(family, start, 1 << family.bits))
    return coalesce(found)
