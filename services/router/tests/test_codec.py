"""Messages of other nodes are read within limits."""

from __future__ import annotations

import pytest

from weave.gossip.v1 import gossip_pb2
from weave.router.v1 import documents_pb2
from weave_model.errors import Invalid
from weave_model.prefix import Prefix
from weave_router.core.chosen_mode import Choice
from weave_router.core.encryption import Mode, Offer
from weave_router.core.key_change import Progress
from weave_router.core.planner.inputs import Endpoint
from weave_router.core.trust import Consent
from weave_router.node import codec

NAME = "02:00:00:00:00:02"
GOOD = Prefix.parse("10.99.0.2")


@pytest.mark.parametrize(
    "address", ["127.0.0.1", "0.0.0.0", "224.0.0.1", "255.255.255.255", "::1", "::", "ff02::1"]
)
def test_read_peer_skips_addresses_that_a_node_cannot_have(address: str) -> None:
    peer = codec.read_peer(gossip_pb2.Peer(name=NAME, underlay_addresses=[address, "10.99.0.2"]))

    assert peer.underlay == (GOOD,)


def test_read_peer_limits_the_number_of_addresses() -> None:
    addresses = [f"10.{n >> 8}.{n & 255}.1" for n in range(40_000)]

    peer = codec.read_peer(gossip_pb2.Peer(name=NAME, underlay_addresses=addresses))

    assert len(peer.underlay) == codec.MAX_ADDRESSES


def test_read_endpoint_rejects_too_many_addresses() -> None:
    payload = documents_pb2.Endpoint(overlay_addresses=[GOOD.to_bytes()] * 9).SerializeToString()

    with pytest.raises(Invalid, match="9 overlay addresses"):
        codec.read_endpoint(payload)


@pytest.mark.parametrize("mode", Mode)
def test_endpoint_names_its_encryption(mode: Mode) -> None:
    progress = Progress(3, is_changing=True, uses_next=True)
    offer = Offer(mode, bytes(range(32)), b"n" * 32, progress, ("new", "old"))
    told = Endpoint((GOOD,), 1390, offer=offer, sends_clear=False, choice=Choice(7, mode))

    payload = codec.write_endpoint(told, b"\2\0\0\0\0\2").SerializeToString()

    assert codec.read_endpoint(payload) == told


def test_an_endpoint_names_the_spare_port_for_the_last_release() -> None:
    assert codec.write_endpoint(Endpoint((GOOD,), 1390), bytes(6)).spare_port


def test_an_endpoint_with_half_a_key_is_invalid() -> None:
    with pytest.raises(Invalid, match="key of 16 bytes"):
        codec.read_endpoint(documents_pb2.Endpoint(wireguard_key=bytes(16)).SerializeToString())


def test_an_endpoint_with_too_many_changes_of_keys_is_invalid() -> None:
    """Each change needs another name for a device."""
    with pytest.raises(Invalid, match="changes of keys"):
        codec.read_endpoint(documents_pb2.Endpoint(key_round=10_000_000).SerializeToString())


def test_an_endpoint_with_too_many_secrets_is_invalid() -> None:
    with pytest.raises(Invalid, match="9 mesh secrets"):
        codec.read_endpoint(documents_pb2.Endpoint(secret_ids=["id"] * 9).SerializeToString())


def test_trust_survives_the_document() -> None:
    subnets = (Prefix.parse("10.99.0.0/24"), Prefix.parse("fd99::/64"))
    offer = Offer(Mode.ON, consent=Consent(subnets, b"abcdef", is_used=True))

    payload = codec.write_endpoint(Endpoint((), 1390, offer=offer), b"").SerializeToString()

    assert codec.read_endpoint(payload).offer == offer


@pytest.mark.parametrize(
    ("subnets", "peers", "reason"),
    [
        ([(bytes(4), 0)] * 65, b"", "65 trusted subnets"),
        ([(bytes(4), 33)], b"", "prefix length 33"),
        ([(bytes(5), 8)], b"", "4 or 16 bytes"),
        ([], b"abcde", "trusted peers of 5 bytes"),
    ],
)
def test_read_endpoint_refuses_impossible_trust(
    subnets: list[tuple[bytes, int]], peers: bytes, reason: str
) -> None:
    message = documents_pb2.Endpoint(trust=documents_pb2.Trust(accepted_peers=peers))
    for address, length in subnets:
        message.trust.subnets.add(address=address, length=length)

    with pytest.raises(Invalid, match=reason):
        codec.read_endpoint(message.SerializeToString())


@pytest.mark.parametrize(
    ("link", "outside", "is_behind_nat"),
    [
        ("10.99.0.2", [], False),
        ("", ["203.0.113.2"], False),
        ("127.0.0.1", ["203.0.113.2"], False),
        ("203.0.113.2", ["203.0.113.2"], True),
        ("2001:db8::7", ["2001:db8::7", "203.0.113.2"], False),
    ],
)
def test_peer_has_outside_addresses_unless_its_link_uses_its_own(link, outside, is_behind_nat):
    message = gossip_pb2.Peer(
        name="02:00:00:00:00:02",
        underlay_addresses=["10.99.0.2"],
        external_addresses=["203.0.113.2"],
        link_address=link,
    )

    peer = codec.read_peer(message)

    assert {*peer.link, *peer.external} == set(map(Prefix.parse, outside))
    assert peer.is_behind_nat is is_behind_nat
