"""Who gets copies, and which documents count. tests/lab/multicast sends packets."""

from __future__ import annotations

from typing import Any

import pytest

from weave.router.v1.documents_pb2 import Groups
from weave_model.errors import Invalid
from weave_model.groups import BROADCASTS
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_router.core.planner.inputs import Share
from weave_router.core.settings import Settings
from weave_router.core.state import KernelState
from weave_router.features.limits.report import LimitReport
from weave_router.features.multicast import codec
from weave_router.features.multicast.core import groups
from weave_router.features.multicast.feature import Multicast
from weave_router.kernel.firewall.nftables import Nftables, NftablesError

P = Prefix.parse
PEERS = [PeerName(bytes([2, 0, 0, 0, 0, n])) for n in range(8)]
BLOCKS = tuple(OwnedBlock(P(f"10.32.{n}.0/24"), peer) for n, peer in enumerate(PEERS))
RING, OWN = RingView(P("10.32.0.0/12"), BLOCKS), (P("10.32.0.1"),)
MANY = tuple(Prefix.host(Family.IPV4, (239 << 24) + n) for n in range(groups.MAX_LOCAL))


@pytest.mark.parametrize(
    ("address", "counts"),
    [("10.32.1.9", True), ("10.32.2.9", False), ("192.0.2.1", False), ("::a20:109", False)],
)
def test_peer_counts_only_with_an_address_of_its_own(address: str, counts: bool) -> None:
    plan = groups.plan(PEERS[0], OWN, [], {PEERS[1]: groups.Document(P(address), MANY[:1])}, RING)

    assert (len(plan.ends), len(plan.remote)) == (counts, counts)


def test_peers_with_the_most_groups_lose_first() -> None:
    told = {PEERS[n]: groups.Document(P(f"10.32.{n}.1"), MANY) for n in range(1, 7)}
    told[PEERS[7]] = groups.Document(P("10.32.7.1"), MANY[-1:])

    plan = groups.plan(PEERS[0], OWN, [], told, RING)

    assert sum(map(len, plan.remote.values())) == Settings.remote_membership_limit
    assert plan.refused == 6 * len(MANY) + 1 - Settings.remote_membership_limit
    assert [end.peer for end in plan.remote[MANY[-1]]] == [PEERS[7]]


def test_broadcasts_of_a_full_node_leave_room_for_groups() -> None:
    pods = [groups.member(f"p{n}", n, OWN, MANY[2 * n : 2 * n + 2], None) for n in range(1100)]

    plan = groups.plan(PEERS[0], OWN, pods, {}, RING)

    assert [plan.local[group] for group in BROADCASTS] == [pods, pods]
    assert (len(plan.local), plan.refused) == (groups.MAX_LOCAL, len(BROADCASTS))


def test_pod_at_its_limit_keeps_its_groups() -> None:
    before = groups.member("a", 1, OWN, MANY[-1:], None)

    found = groups.member("a", 1, OWN, [*MANY, P("ff15::1")], before)

    assert found.groups == (*BROADCASTS, *MANY[: Settings.group_limit - 1], MANY[-1])
    assert found.refused == len(MANY) - Settings.group_limit


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"version": 2}, "version 2"),
        ({"address": b"abc"}, "3 bytes"),
        ({"groups": [OWN[0].to_bytes()]}, "10.32.0.1/32 is not a group"),
        ({"groups": [P("ff02::1").to_bytes()]}, "not a group"),
        ({"groups": [MANY[0].to_bytes()] * 2049}, "at most 2048"),
        ({"groups": [b""] * 2048, "link_local_groups": [b""]}, "at most 2048"),
    ],
)
def test_bad_document_is_refused(fields: dict[str, Any], text: str) -> None:
    with pytest.raises(Invalid, match=text):
        codec.read(Groups(**{"version": 1, **fields}).SerializeToString())


def test_group_that_is_named_twice_gets_one_copy() -> None:
    assert codec.read(codec.write(groups.Document(OWN[0], MANY[:1] * 2))).groups == MANY[:1]


async def test_multicast_is_off_when_the_kernel_lacks_dup(world, monkeypatch) -> None:
    def refuse(*_: object) -> None:
        raise NftablesError("no such expression")

    monkeypatch.setattr(Nftables, "run", refuse)
    async with world.router() as router:
        multicast = Multicast(router, LimitReport(router.node))

        await multicast.start(KernelState())
        multicast.close()

        assert multicast.plan(router.node.inputs()) == Share()
    assert "no such expression" in multicast.status().off


def test_plan_follows_the_limit_of_memberships_and_names_the_pods_that_lose() -> None:
    pods = [groups.member("few", 1, OWN, MANY[:1], None), groups.member("many", 2, OWN, MANY, None)]

    plan = groups.plan(PEERS[0], OWN, pods, {}, RING, Settings(membership_limit=10))

    assert (plan.refused, plan.short) == (Settings.group_limit - 9, {"many"})


def test_plan_has_no_more_groups_than_peers_accept() -> None:
    pods = [groups.member(f"p{n}", n, OWN, MANY[n::3], None, 1000) for n in range(3)]

    plan = groups.plan(PEERS[0], OWN, pods, {}, RING, Settings(membership_limit=9999))

    assert len(plan.local) == groups.MAX_LOCAL


def test_pod_is_no_member_of_the_groups_of_its_kernel():
    joined = map(Prefix.parse, ("ff01::1", "ff02::1", "ff02::2", "ff02::1:ff00:2", "ff02::fb"))

    assert groups.member("pod", 1, (P("fd00:32::2"),), joined, None).groups == (P("ff02::fb"),)


def test_link_local_groups_are_in_a_field_that_the_last_release_ignores():
    document = groups.Document(OWN[0], (P("ff15::1"), P("ff02::fb"), P("ff12::8384")))

    payload = codec.write(document)

    assert Groups.FromString(payload).groups == [P("ff15::1").to_bytes()]
    assert codec.read(payload) == document
