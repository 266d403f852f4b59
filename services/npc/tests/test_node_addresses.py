"""A look at the changed peers gives what a look at all peers gives."""

import random
from types import SimpleNamespace

import pytest

from weave.ipam.v1 import ipam_pb2
from weave_model.ring import RingView
from weave_npc.cluster import node_addresses
from weave_npc.cluster.node_addresses import NodeAddresses, _Peer
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_runtime.rpc.client import State

NAMES = [f"02:00:00:00:00:{number:02x}" for number in range(1, 6)]
FORMS = {
    4: ("10.32.0.0/16", "10.32.{}.0/24", "10.32.{}.1"),
    6: ("fd::/16", "fd:{}::/32", "fd:{}::1"),
}


def addresses(folder):
    return NodeAddresses(SimpleNamespace(state_dir=folder, kube_node=""), Enforcement(), bool)


def ring(family, owners):
    universe, block, _ = FORMS[family]
    blocks = [{"prefix": block.format(n), "owner": name} for n, name in enumerate(owners) if name]
    message = ipam_pb2.RingView(family=family, universe=universe, blocks=blocks)
    return dict([node_addresses._read_ring(message)])


async def change(before, after):
    changed = frozenset(key for key in after if before.get(key) != after[key])
    yield State(after, changed, frozenset(before.keys() - after.keys()))


async def deliver(to, peers, published, rings):
    await to._mirror(change(dict(to._peers), peers), to._peers)
    await to._mirror(change(dict(to._published), published), to._published)
    await to._mirror_rings(change(to._rings, rings))


def look(at):
    at._use(dict(at._believed()))
    return list(at._known.items())


@pytest.mark.parametrize("seed", range(5))
async def test_random_changes_give_the_same_addresses(tmp_path, seed):
    rng, partly, wholly = random.Random(seed), addresses(tmp_path), addresses(tmp_path)
    peers, published, rings, owners = {}, {}, {}, {4: [*NAMES], 6: [*NAMES]}
    sizes = set()

    for _ in range(400):
        name, family, block = rng.choice(NAMES), rng.choice([4, 6]), rng.randrange(len(NAMES))
        match rng.randrange(8):
            case 0 | 1:
                peers[name] = _Peer(name, "", (), rng.random() < 0.5)
            case 2 | 3:
                published[name] = tuple(each[2].format(block) for each in FORMS.values())
            case 4:
                rng.choice([peers, published]).pop(name, None)
            case 5:
                rings[str(family)] = None
            case _:
                owners[family][block] = rng.choice([name, name, ""])
                rings |= ring(family, owners[family])
        for each in (partly, wholly):
            await deliver(each, dict(peers), dict(published), dict(rings))
        if rng.random() < 0.6:
            wholly._stale.update(NAMES)
            assert look(partly) == look(wholly)
            sizes.add(len(partly._known))

    assert len(sizes) > 1


async def test_joining_peer_is_the_only_one_that_is_judged(tmp_path, monkeypatch):
    nodes, asked = addresses(tmp_path), []
    peers = {name: _Peer(name, "", ()) for name in NAMES}
    published = {name: (f"10.32.{number}.1",) for number, name in enumerate(NAMES)}
    await deliver(nodes, dict(list(peers.items())[:-1]), published, ring(4, NAMES[:-1]))
    look(nodes)
    owner_of = RingView.owner_of
    monkeypatch.setattr(RingView, "owner_of", lambda r, a: asked.append(str(a)) or owner_of(r, a))

    await deliver(nodes, peers, published, ring(4, NAMES))

    assert [name for name, _ in look(nodes)] == NAMES
    assert asked == ["10.32.4.1/32"]
