"""Holdings in the keys of Coordination."""

import pytest

from weave_ipam.codec import fence_book
from weave_ipam.codec.coordination import decode_returns, encode_returns
from weave_ipam.core.values.documents import Holdings, Registration
from weave_ipam.core.values.effects import RecordHoldings
from weave_ipam.mesh.holdings import record
from weave_model.peer import PeerName
from weave_model.prefix import Prefix

LIVES = [Registration(PeerName(n.to_bytes(6)), 0, "n" * 63) for n in range(1, 1001)]
OWN = LIVES[0]
OVERFLOW = fence_book.overflow_of(OWN.peer)


def holding(stamp, blocks=1):
    prefixes = tuple(Prefix.parse(f"fd00:{each:x}::/64") for each in range(blocks))
    return OWN._replace(holdings=Holdings(stamp, prefixes, (Prefix.parse("10.0.0.1/32"),)))


def filled_to(size):
    """Registrations that leave less than one of them free, with `OWN` first."""
    return encode_returns(LIVES[: size // len(encode_returns([OWN]))])


async def recorded(keys, own):
    async def read(*names):
        return b"".join(keys.get(name, b"") for name in names)

    async def change(key, function):
        keys[key] = function(keys.get(key, b""))

    found, _ = await record(RecordHoldings(own, has_claim=True), read, change)
    return {each.peer: unmarked(each) for each in found}


def unmarked(life):
    return life._replace(holdings=life.holdings and life.holdings._replace(marker=0))


@pytest.mark.parametrize("write", [fence_book.register, lambda *given: fence_book.fill(*given)[0]])
def test_holdings_stay_with_their_life_and_end_with_it(write):
    value = write(b"", [holding(7)])

    assert write(value, [OWN]) == value
    assert decode_returns(write(value, [OWN._replace(nickname="x")]))[0].holdings.stamp == 7
    assert decode_returns(write(value, [OWN._replace(epoch=1)]))[0].holdings is None


async def test_holdings_of_an_earlier_life_are_not_written():
    later = OWN._replace(epoch=1)

    found = await recorded({fence_book.RETURNS: encode_returns([later])}, holding(7))

    assert found[OWN.peer] == later


async def test_holdings_without_room_move_to_the_overflow_and_stay_there():
    keys = {fence_book.RETURNS: filled_to(63 << 10) + encode_returns([holding(1)])}

    assert (await recorded(keys, holding(2, 32)))[OWN.peer] == holding(2, 32)
    keys[fence_book.RETURNS] = encode_returns([OWN])
    assert (await recorded(keys, holding(3)))[OWN.peer] == holding(3)

    assert list(map(unmarked, decode_returns(keys[OVERFLOW]))) == [holding(3)]
    assert decode_returns(keys[fence_book.RETURNS]) == (OWN,)


async def test_start_of_a_peer_that_records_none_voids_the_holdings_in_the_overflow():
    keys = {fence_book.RETURNS: filled_to(63 << 10)}
    await recorded(keys, holding(1, 32))
    other = LIVES[1]._replace(holdings=Holdings(5))
    keys[fence_book.RETURNS] = fence_book.fill(keys[fence_book.RETURNS], [LIVES[2]])[0]
    assert (await recorded(keys, other))[OWN.peer] == holding(1, 32)

    lives = decode_returns(keys[fence_book.RETURNS])
    keys[fence_book.RETURNS] = encode_returns(each._replace(holdings=None) for each in lives)

    assert (await recorded(keys, LIVES[3]._replace(holdings=holding(2, 32).holdings)))[
        OWN.peer
    ] == OWN
    assert (await recorded(keys, holding(3)))[OWN.peer] == holding(3)


async def test_full_keys_lose_the_former_holdings_and_no_registration():
    keys = {fence_book.RETURNS: filled_to(63 << 10), OVERFLOW: filled_to(59 << 10)}
    before = await recorded(keys, holding(1))
    assert before[OWN.peer] == holding(1)

    after = await recorded(keys, holding(2, 100))

    assert after == before | {OWN.peer: OWN}


def test_new_registration_displaces_holdings_before_other_registrations():
    value = fence_book.register(filled_to(59 << 10), [holding(1, 40)])
    assert holding(1, 40) in decode_returns(value)

    after = decode_returns(fence_book.register(value, LIVES[-5:]))

    assert len(after) == len(decode_returns(value)) + 5
    assert OWN in after
