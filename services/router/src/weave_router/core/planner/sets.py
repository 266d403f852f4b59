"""Computes the elements of the sets that `ruleset` declares."""

from __future__ import annotations

from collections.abc import Mapping

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix, coalesce
from weave_router.core import naming
from weave_router.core.attach import ports
from weave_router.core.changes.diff import UpdateSets
from weave_router.core.planner import routes
from weave_router.core.planner.inputs import Inputs
from weave_router.core.planner.peer_path import PathKind
from weave_router.core.rules import ruleset
from weave_router.core.rules.connections import Masquerade
from weave_router.core.state import EGRESS_SETS, Element, KernelState
from weave_router.core.trust import covers


def elements(inputs: Inputs, found: KernelState) -> dict[str, frozenset[Element]]:
    """Elements by set. Those that depend on unknown inputs stay as found."""
    sets: dict[str, frozenset[Element]] = {}
    for stem, prefixes in (_prefix_sets(inputs) | _port_sets(inputs, found)).items():
        for family in Family:
            name = f"{stem}{family}"
            if prefixes is None:
                sets[name] = found.sets.get(name, frozenset())
                continue
            wanted = [prefix for prefix in prefixes if prefix.family is family]
            # Interval sets reject overlaps. Adjacent blocks of several owners are merged.
            sets[name] = frozenset(coalesce(wanted) if ruleset.holds_prefixes(name) else wanted)
    sets["ends6"] = _tunnel_ends(inputs, found)
    if inputs.rings is None:
        # Only the ring tells whether a peer that the mesh has forgotten still has pods.
        for name in ("peers4", "peers6"):
            sets[name] |= found.sets.get(name, frozenset())
        # ipam may refuse the range of the options.
        for name in ("universe4", "universe6"):
            sets[name] = found.sets.get(name) or sets[name]
    probed = (path.probe[1] for path in (inputs.paths or {}).values() if path.probe)
    sets["ends4"] = frozenset(address for address in probed if address.family is Family.IPV4)
    trusted = _trusted(inputs, found)
    for family in Family:
        sets[f"trusted{family}"] = frozenset(a for a in trusted if a.family is family)
        name = ports.binding_set(family)
        sets[name] = frozenset(
            element
            for port in inputs.ports
            if port.open
            for element in ports.bindings(port).get(name, ())
        )
    return sets


def peers(of: Mapping[str, frozenset[Element]]) -> frozenset[Prefix]:
    """The addresses of peers in these sets."""
    return addresses("peers", of)


def addresses(stem: str, of: Mapping[str, frozenset[Element]]) -> frozenset[Prefix]:
    """The addresses in the two sets, one for each family, whose names begin with `stem`."""
    names = [f"{stem}{family}" for family in Family]
    found = (element for name in names for element in of.get(name, ()))
    return frozenset(element for element in found if isinstance(element, Prefix))


def masquerade(inputs: Inputs) -> Masquerade:
    """What the rules masquerade with these sets."""
    contents = _prefix_sets(inputs)
    tunnelled = [
        block
        for name, blocks in routes.blocks_by_owner(inputs.rings or {}).items()
        for block in blocks
        if name != inputs.options.name and not _is_direct(inputs, name, block)
    ]
    return Masquerade(
        tuple(contents["universe"] or ()),
        tuple(contents["local"] or ()),
        tuple(tunnelled),
        hides_clients=not inputs.options.settings.no_masq_local,
        unmasqueraded=(*inputs.options.settings.non_masquerade_cidrs, *inputs.options.old.ranges),
        spared=addresses(EGRESS_SETS, inputs.egress.sets),
    )


def changes_judgement(operation: UpdateSets) -> bool:
    """Whether the rules may now decide differently about the first packet of a connection."""
    changed = {**operation.removed, **operation.added}
    return bool(peers(operation.added)) or any(
        name.startswith(("universe", "local")) for name in changed
    )


def _is_direct(inputs: Inputs, owner: PeerName, block: Prefix) -> bool:
    """Whether the block is reached without a tunnel. An IPv6 block never is."""
    path = (inputs.paths or {}).get(owner)
    return path is not None and path.route.kind is PathKind.DIRECT and block.family is Family.IPV4


def _trusted(inputs: Inputs, found: KernelState) -> list[Prefix]:
    """The addresses of trusted peers. A smaller subnet applies even while the peers are unknown."""
    known = addresses("trusted", found.sets)
    if inputs.paths is not None:
        wanted = {a for p in inputs.paths.values() if p.accepts_plaintext for a in p.underlay}
        known = known & wanted if inputs.keeps_tunnels else frozenset(wanted)
    return [
        address for address in known if covers(inputs.options.settings.trusted_subnets, [address])
    ]


def _tunnel_ends(inputs: Inputs, found: KernelState) -> frozenset[Element]:
    if (paths := inputs.settled_paths) is None:
        return found.sets.get("ends6", frozenset())
    return frozenset(map(naming.tunnel_link_local, (inputs.options.name, *paths)))


def _port_sets(inputs: Inputs, found: KernelState) -> dict[str, list[Prefix] | None]:
    """A node of an earlier release lets its containers send to the spare port, masqueraded. So
    packets from there must not enter the tunnel. A peer without a document stays as found."""
    spare: list[Prefix] | None = None
    if (paths := inputs.settled_paths) is not None:
        before = addresses("spare", found.sets)
        spare = [
            a
            for path in paths.values()
            for a in path.underlay
            if path.accepts_fallback_port or (path.accepts_fallback_port is None and a in before)
        ]
    reopened = [a for path in (inputs.paths or {}).values() for a in path.reopened]
    return {"spare": spare, "reopened": reopened}


def _prefix_sets(inputs: Inputs) -> dict[str, list[Prefix] | None]:
    """The contents of the sets of prefixes, both families together. None: still unknown."""
    own = inputs.options.name
    local: list[Prefix] | None = None
    remote: list[Prefix] | None = None
    direct: list[Prefix] | None = None
    if inputs.rings is not None:
        owned = routes.blocks_by_owner(inputs.rings)
        local = owned.pop(own, [])
        remote = [block for blocks in owned.values() for block in blocks]
        near = (name for name, path in (inputs.paths or {}).items() if path.accepts_direct)
        direct = [b for name in near for b in owned.get(name, ())]
    peers: list[Prefix] | None = None
    if (paths := inputs.settled_paths) is not None:
        peers = [a for path in paths.values() for a in path.underlay]
    return {
        "universe": routes.universes(inputs),
        "local": local,
        "remote": remote,
        "relayed": routes.relayed(inputs),
        "direct": direct,
        "peers": peers,
    }
