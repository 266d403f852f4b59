"""Addresses as text, and the values of weave.types.v1."""

from __future__ import annotations

from ipaddress import ip_interface
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from weave.ipam.v1 import ipam_pb2
from weave.types.v1 import types_pb2
from weave_model.attachment import AttachmentKey, ContainerId, Route, Workload
from weave_model.errors import DomainError, Invalid
from weave_model.prefix import Family, Prefix
from weave_runtime.rpc import messages


@st.composite
def prefixes(draw: st.DrawFn) -> Prefix:
    family = draw(st.sampled_from(Family))
    length = draw(st.integers(0, family.bits))
    address = draw(st.integers(0, (1 << length) - 1)) << (family.bits - length)
    return Prefix(family, address, length)


@given(prefixes())
def test_read_prefix_reads_its_canonical_text(prefix: Prefix) -> None:
    text = str(prefix)

    assert text == str(ip_interface(text))
    assert messages.read_prefix(text, "f") == prefix


@pytest.mark.parametrize("text", ["FD00:0:0::2/128", "fd00:0000::0002/128", "fd00::0.0.0.2/128"])
def test_read_host_accepts_each_form_of_an_ipv6_address(text: str) -> None:
    assert messages.read_host(text, "f") == Prefix.parse("fd00::2")


@pytest.mark.parametrize(
    "text",
    [
        *("", "/", "10.32.0.2", "10.32.0.2/", "10.32.0.2/33", "10.32.0.2/-1", "10.32.0.2/+8"),
        *("10.32.0.2/032", "10.32.0.2/255.255.255.0", "10.32.0.2/32/32", " 10.32.0.2/32"),
        *(
            "10.32.0.02/32",
            "10.32.2/32",
            "10.32.0.256/32",
            "10.32.0.2\0/32",
            "\u0661\u0660.32.0.2/32",
        ),
        *("fd00::2", "fd00::2/129", "fe80::1%eth0/128", "[fd00::2]/128", "pod/32"),
    ],
)
@pytest.mark.parametrize(
    "read", [messages.read_prefix, messages.read_host, messages.read_interface]
)
def test_readers_reject_other_text_and_name_it(read: Any, text: str) -> None:
    with pytest.raises(Invalid) as caught:
        read(text, "subnets")

    assert str(caught.value) == (
        f"subnets: {text!r} is not an address with a prefix length,"
        " such as 10.32.0.2/32 or fd00::2/128"
    )


def test_read_prefix_rejects_an_address_inside_a_subnet() -> None:
    with pytest.raises(Invalid, match=r"^subnets: 10\.32\.0\.2/12 has host bits set$"):
        messages.read_prefix("10.32.0.2/12", "subnets")


def test_read_host_rejects_a_subnet_and_shows_the_right_form() -> None:
    with pytest.raises(
        Invalid, match=r"^a: 10\.32\.0\.2/12 is not a single .* use 10\.32\.0\.2/32$"
    ):
        messages.read_host("10.32.0.2/12", "a")


def test_read_all_names_the_field_and_the_wrong_value() -> None:
    with pytest.raises(Invalid, match=r"^gateways: '10\.32\.0\.1/32' is not an address"):
        messages.read_all(messages.read_address, ["10.32.0.1", "10.32.0.1/32"], "gateways")


def test_an_error_shows_only_the_beginning_of_a_long_value() -> None:
    with pytest.raises(Invalid) as caught:
        messages.read_address("1" * 100_000, "gateway")

    assert len(str(caught.value)) < 200


@pytest.mark.parametrize("text", ["", "0a580a200002", "0a:58:0a:20:00", "0a:58:0a:20:00:0g"])
def test_read_mac_rejects_other_text(text: str) -> None:
    with pytest.raises(Invalid, match=f"^mac: {text!r} is not a hardware address"):
        messages.read_mac(text, "mac")


def test_read_mac_reads_six_bytes() -> None:
    assert messages.read_mac("0A:58:0a:20:00:02", "mac") == bytes([10, 88, 10, 32, 0, 2])


@pytest.mark.parametrize("gateway", [None, Prefix.parse("169.254.1.1")])
def test_routes_survive_the_wire(gateway: Prefix | None) -> None:
    route = Route(Prefix.parse("10.32.0.0/12"), gateway)

    assert messages.read_route(messages.write_route(route)) == route


def test_keys_and_workloads_survive_the_wire() -> None:
    key = AttachmentKey("weave", ContainerId("c1"), "eth0")
    workload = Workload("shop", "cart", "u1")

    assert messages.read_key(messages.write_key(key)) == key
    assert messages.read_workload(messages.write_workload(workload)) == workload


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"network": "-"}, "network name '-' is not allowed"),
        ({"container_id": "c" * 256}, "^container id 'c.* is longer than 255 characters"),
        ({"interface": "a/b"}, "interface name 'a/b' is not allowed"),
    ],
)
def test_read_key_rejects_names_that_no_attachment_has(fields: Any, words: str) -> None:
    good = {"network": "weave", "container_id": "c1", "interface": "eth0"}

    with pytest.raises(Invalid, match=words):
        messages.read_key(types_pb2.AttachmentKey(**good | fields))


def test_read_workload_rejects_names_that_are_too_long() -> None:
    with pytest.raises(Invalid, match="more than 1024"):
        messages.read_workload(types_pb2.Workload(name="n" * 2000))


@pytest.mark.parametrize(
    ("prefix", "owner", "words"),
    [
        ("10.32.0.0", "02:00:00:00:00:01", "^prefix: '10.32.0.0' is not"),
        ("10.32.0.0/13", "n1", "^owner: 'n1' is not a peer name"),
    ],
)
def test_read_ring_names_what_it_cannot_read(prefix: str, owner: str, words: str) -> None:
    block = ipam_pb2.OwnedBlock(prefix=prefix, owner=owner)

    with pytest.raises(Invalid, match=words):
        messages.read_ring(ipam_pb2.RingView(universe="10.32.0.0/12", blocks=[block]))


def test_an_invalid_answer_is_not_the_fault_of_the_caller() -> None:
    with (
        pytest.raises(DomainError, match=r"^ipam answered .* value: a: 'x'") as caught,
        messages.answer_of("ipam"),
    ):
        messages.read_address("x", "a")

    assert not isinstance(caught.value, Invalid)
