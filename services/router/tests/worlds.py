"""Rings, peers and found states for tests: small ones by hand, random ones by hypothesis."""

from __future__ import annotations

from hypothesis import strategies as st

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_router.core.attach.ports import Port
from weave_router.core.planner.inputs import Inputs, Options, Peer
from weave_router.core.planner.peer_path import Path, PathKind
from weave_router.core.settings import Settings
from weave_router.testing.features import SHARES
from weave_router.testing.paths import with_path, with_peers

NAMES = [PeerName(b"\x02\0\0\0\0" + bytes([number])) for number in range(1, 6)]
SELF = NAMES[0]
V4 = Prefix.parse("10.32.0.0/12")
V6 = Prefix.parse("fd00:32::/48")


@st.composite
def rings(draw: st.DrawFn, universe: Prefix) -> RingView:
    """Any division of a universe among peers by halving. Some parts have no owner."""
    blocks: list[OwnedBlock] = []

    def divide(prefix: Prefix, depth: int) -> None:
        if depth < 4 and draw(st.booleans()):
            for half in prefix.halves():
                divide(half, depth + 1)
            return
        owner = draw(st.sampled_from([None, *NAMES]))
        if owner is not None:
            blocks.append(OwnedBlock(prefix, owner))

    divide(universe, 0)
    if draw(st.booleans()):
        # A block may be the address of a pod.
        pod = Prefix.host(universe.family, universe.address + 2)
        others = [block for block in blocks if not block.prefix.overlaps(pod)]
        blocks = [*others, OwnedBlock(pod, draw(st.sampled_from(NAMES)))]
    return RingView(universe, tuple(blocks))


@st.composite
def peers(draw: st.DrawFn) -> tuple[Peer, ...]:
    """Some of the peers, with underlay addresses of one or both families. Some
    claim the same address."""
    known = draw(st.lists(st.sampled_from(range(len(NAMES))), unique=True))
    result = []
    for place in known:
        number = draw(st.sampled_from([place, place, 1]))
        both = [Prefix.parse(f"10.99.0.{number + 1}"), Prefix.parse(f"fd99::{number + 1}")]
        result.append(Peer(NAMES[place], tuple(draw(st.permutations(both))[: draw(_COUNT)])))
    return tuple(result)


_COUNT = st.integers(min_value=1, max_value=2)


@st.composite
def ports(draw: st.DrawFn) -> tuple[Port, ...]:
    """Some pods of this node."""
    numbers = draw(st.lists(st.integers(min_value=2, max_value=40), unique=True, max_size=4))
    return tuple(
        Port(
            link=f"vethwepl{number:07d}",
            alias=f"weave/c{number}/eth0",
            mac=b"\x0a\x20\x0a\x20\0" + bytes([number]),
            addresses=(
                Prefix.host(Family.IPV4, V4.address + number),
                Prefix.host(Family.IPV6, V6.address + number),
            ),
            mtu=1450,
            open=draw(st.booleans()),
        )
        for number in numbers
    )


@st.composite
def paths(draw: st.DrawFn) -> dict[PeerName, Path]:
    """Any choice of paths."""
    kinds = st.sampled_from(PathKind)
    others = st.sampled_from(NAMES[1:])
    return {
        name: Path(draw(kinds), via=draw(others), link="eth0", mtu=draw(st.sampled_from([0, 1300])))
        for name in draw(st.lists(others, unique=True))
    }


@st.composite
def inputs(draw: st.DrawFn) -> Inputs:
    """Any facts that a node may have."""
    underlay = [Prefix.parse("10.99.0.1"), Prefix.parse("fd99::1")]
    options = Options(
        SELF,
        tuple(underlay[: draw(_COUNT)]),
        1450,
        (V4, V6),
        exposed=draw(st.booleans()),
        settings=Settings(no_masq_local=draw(st.booleans())),
    )
    known_rings = {V4.family: draw(rings(V4)), V6.family: draw(rings(V6))}
    overlay = (Prefix.host(Family.IPV4, V4.address + 1), Prefix.host(Family.IPV6, V6.address + 1))
    made = Inputs(
        options=options,
        overlay=draw(st.sampled_from([overlay, overlay[:1], None])),
        rings=draw(st.sampled_from([known_rings, None])),
        ports=draw(ports()),
        shares=SHARES,
    )
    known = draw(st.one_of(peers(), st.none()))
    if known is None:
        return made
    owners = {address: peer.name for peer in known for address in peer.underlay}
    made = with_peers(made, known, owners)
    for name, route in draw(paths()).items():
        made = with_path(made, name, route=route) if name in made.paths else made
    return made
