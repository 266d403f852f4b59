"""Registrations that have no room in the key that earlier releases read."""

from weave_ipam.codec import fence_book
from weave_ipam.codec.coordination import decode_returns, encode_returns
from weave_ipam.core.values.documents import Fence, Registration
from weave_ipam.testing.cluster import cluster, seeded
from weave_model.peer import PeerName
from weave_runtime.testing.waiting import eventually

LIVES = [Registration(PeerName(n.to_bytes(6)), 0, "n" * 63) for n in range(1, 5001)]
FULL = encode_returns(LIVES[:900])


def test_full_key_keeps_its_peers_and_takes_their_next_lives():
    full, rest = fence_book.fill(b"", LIVES)
    later = [each._replace(epoch=1) for each in decode_returns(full)]

    assert len(later) + sum(map(len, rest.values())) == len(LIVES)
    assert fence_book.fill(full, LIVES[-1:])[0] == full
    assert list(decode_returns(fence_book.fill(full, later)[0])) == later


def test_later_life_counts_when_a_peer_is_in_two_keys():
    peer = LIVES[0].peer
    old, new = (fence_book.register(b"", [Registration(peer, epoch)]) for epoch in (1, 2))

    for joined in (old + new, new + old):
        assert fence_book.life_of(joined, peer) == 2
        assert fence_book.is_back(joined, Fence(peer, 2, peer))
        assert fence_book.latest(decode_returns(joined))[peer].epoch == 2


async def test_removed_peer_returns_when_the_first_key_has_no_room(monkeypatch):
    fill = fence_book.fill
    monkeypatch.setattr(fence_book, "fill", lambda _, lives: (b"", fill(FULL, lives)[1]))
    async with cluster(2, init=seeded(1)) as made:
        first, second = made.nodes
        await second.address("before")
        await second.stop()
        fence = fence_book.put(b"", Fence(second.name, 1, first.name))
        made.coordinated.compare_and_swap(fence_book.key_of(second.name), 0, fence)

        await second.start()

        key = fence_book.overflow_of(second.name)
        await eventually(lambda: fence_book.life_of(made.coordinated.get(key)[1], second.name) == 1)
        assert await second.address("after")
        assert decode_returns(made.coordinated.get(fence_book.RETURNS)[1]) == ()
