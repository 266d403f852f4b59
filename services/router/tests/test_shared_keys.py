"""Both ends of a WireGuard session find the same pre-shared key."""

from __future__ import annotations

import itertools
from collections.abc import Sequence

import pytest

from weave_router.core.shared_keys import (
    MeshSecret,
    common_secret,
    pair_key,
)

OLD, NEW, OTHER = (MeshSecret(name, name.encode() * 8) for name in ("old1", "new1", "oth1"))
# All lists that a node can have before, during and after a change of the secret.
LISTS = [kept for size in (1, 2) for kept in itertools.permutations((OLD, NEW, OTHER), size)]


def ids(secrets: Sequence[MeshSecret]) -> list[str]:
    return [secret.id for secret in secrets]


@pytest.mark.parametrize("here", LISTS)
@pytest.mark.parametrize("there", LISTS)
def test_both_nodes_choose_the_same_secret(
    here: Sequence[MeshSecret], there: Sequence[MeshSecret]
) -> None:
    chosen = common_secret(here, ids(there))

    assert chosen == common_secret(there, ids(here))
    assert (chosen in here and chosen in there) if set(here) & set(there) else chosen is None


def test_two_nodes_change_their_key_once_while_the_secret_changes() -> None:
    steps = [((OLD,), (OLD,)), ((NEW, OLD), (OLD,)), ((NEW, OLD), (NEW, OLD))]
    steps += [((NEW,), (NEW, OLD)), ((NEW,), (NEW,))]

    chosen = [common_secret(here, ids(there)) for here, there in steps]

    assert chosen == [OLD, OLD, NEW, NEW, NEW]


def test_node_that_names_no_secret_has_no_common_one() -> None:
    assert common_secret([NEW], []) is None


def test_each_pair_of_devices_has_its_own_key() -> None:
    devices = [bytes([number]) * 32 for number in range(4)]
    pairs = list(itertools.combinations(devices, 2))

    keys = {pair_key(secret, *pair) for secret in (OLD, NEW) for pair in pairs}

    assert len(keys) == 2 * len(pairs)
    assert {len(key) for key in keys} == {32}
    assert {pair_key(secret, b, a) for secret in (OLD, NEW) for a, b in pairs} == keys


def test_text_of_a_secret_does_not_show_it() -> None:
    assert "old1old1" not in repr(OLD)
