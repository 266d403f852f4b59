"""Computes the elements of the sets that `ruleset` declares."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix, coalesce
from weave_router.core import naming
from weave_router.core.attach import ports
from weave_router.core.changes.diff import UpdateSets
from weave_router.core.planner import routes
from weave_router.core.planner.inputs import Inputs
from weave_router.core.planner.memo import Memo
from weave_router.core.planner.peer_path import PathKind
from weave_router.core.rules import ruleset, short_ttl
from weave_router.core.rules.connections import Masquerade
from weave_router.core.state import EGRESS_SETS, Element, KernelState
from weave_router.core.trust import covers

_ANYWHERE = Prefix.parse("0.0.0.0/0"), Prefix.parse("::/0")


def elements(inputs: Inputs, found: KernelState, memo: Memo) -> dict[str, frozenset[Element]]:
    """Elements by set. Those that depend on unknown inputs stay as found."""
    sets: dict[str, frozenset[Element]] = {}
    of_blocks = _prefix_sets(inputs, routes.owners(inputs, memo))
    for stem, prefixes in (of_blocks | _address_sets(inputs)).items():
        for family in Family:
            name = f"{stem}{family}"
            if prefixes is None:
                sets[name] = found.sets.get(name, frozenset())
                continue
            wanted = [prefix for prefix in prefixes if prefix.family is family]
            make = _intervals if ruleset.holds_prefixes(name) else frozenset
            sets[name] = memo.latest(name, make, wanted)
    sets["ends6"] = _tunnel_ends(inputs, found, memo)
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


def masquerade(inputs: Inputs, memo: Memo | None = None) -> Masquerade:
    """What the rules masquerade with these sets."""
    own, owned = inputs.options.name, routes.owners(inputs, memo or Memo())
    direct = {p for p, path in (inputs.paths or {}).items() if path.route.kind is PathKind.DIRECT}
    # An IPv6 block is never reached without a tunnel.
    tunnelled = [
        block
        for name, blocks in owned.items()
        for block in blocks
        if name != own and not (name in direct and block.family is Family.IPV4)
    ]
    return Masquerade(
        tuple(routes.universes(inputs)),
        tuple(owned.get(own, ())),
        tuple(tunnelled),
        hides_clients=not inputs.options.settings.no_masq_local,
        unmasqueraded=(*inputs.options.settings.non_masquerade_cidrs, *inputs.options.old.ranges),
        spared=addresses(EGRESS_SETS, inputs.feature_sets),
    )


def changes_judgement(operation: UpdateSets) -> bool:
    """Whether the rules may now decide differently about the first packet of a connection."""
    changed = {**operation.removed, **operation.added}
    return bool(peers(operation.added)) or any(
        name.startswith(("universe", "local")) for name in changed
    )


def _trusted(inputs: Inputs, found: KernelState) -> list[Prefix]:
    """The addresses of trusted peers. A smaller subnet applies even while the peers are unknown."""
    known = addresses("trusted", found.sets)
    if inputs.paths is not None:
        wanted = {a for p in inputs.paths.values() if p.accepts_plaintext for a in p.underlay}
        known = known & wanted if inputs.keeps_tunnels else frozenset(wanted)
    return [
        address for address in known if covers(inputs.options.settings.trusted_subnets, [address])
    ]


def _intervals(prefixes: Iterable[Prefix]) -> frozenset[Element]:
    """Interval sets reject overlaps. Adjacent blocks of several owners are merged."""
    return frozenset(coalesce(prefixes))


def _tunnel_ends(inputs: Inputs, found: KernelState, memo: Memo) -> frozenset[Element]:
    if (paths := inputs.settled_paths) is None:
        return found.sets.get("ends6", frozenset())
    return memo.union(_tunnel_end, [dict.fromkeys((inputs.options.name, *paths))])


def _tunnel_end(name: PeerName, _: None) -> Iterable[Element]:
    return [naming.tunnel_link_local(name)]


def _address_sets(inputs: Inputs) -> dict[str, Sequence[Prefix] | None]:
    """The sets with underlay addresses, both families together. None: still unknown."""
    peers: list[Prefix] | None = None
    if (paths := inputs.settled_paths) is not None:
        peers = [a for path in paths.values() for a in path.underlay]
    reopened = [a for path in (inputs.paths or {}).values() for a in path.reopened]
    sets: dict[str, Sequence[Prefix] | None] = {
        "peers": peers,
        # After a rollback, 0.4.0 takes this set over as it finds it.
        "spare": peers,
        "reopened": reopened,
    }
    if inputs.options.settings.non_masquerade_cidrs:
        sets["aliases"] = None if inputs.aliases is None else list(inputs.aliases)
    return sets


def _prefix_sets(
    inputs: Inputs, owned: Mapping[PeerName, Sequence[Prefix]]
) -> dict[str, Sequence[Prefix] | None]:
    """The contents of the sets of prefixes, both families together. None: still unknown."""
    own = inputs.options.name
    local: Sequence[Prefix] | None = None
    remote: list[Prefix] | None = None
    direct: list[Prefix] | None = None
    if inputs.rings is not None:
        local = owned.get(own, ())
        remote = [block for name, blocks in owned.items() if name != own for block in blocks]
        near = (name for name, path in (inputs.paths or {}).items() if path.accepts_direct)
        direct = [b for name in near if name != own for b in owned.get(name, ())]
    return {
        "universe": routes.universes(inputs),
        "local": local,
        "remote": remote,
        "relayed": routes.relayed(inputs, owned),
        "direct": direct,
        short_ttl.DESTINATIONS: {True: _ANYWHERE, False: (), None: None}[inputs.peers_check_ttl],
    }
