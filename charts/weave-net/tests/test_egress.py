"""The value `egress`: Helm and the router accept and refuse the same entries."""

import pytest

from tests.k8s.rendering import Refused, one, render
from weave_model.egress import check_entries, parse_entry

PAYMENTS = {"namespace": "payments", "addresses": ["192.0.2.10"]}


def text_of(entries):
    return one(render({"egress": entries}), "ConfigMap", "weave-net-settings")["data"]["egress"]


def test_router_gets_the_entries_in_their_order():
    narrow = {
        "namespace": "payments",
        "name": "web-*",
        "addresses": ["192.0.2.11", "2001:db8::11"],
        "to": ["198.51.100.0/24", "2001:db8:1::/48"],
    }

    value = text_of([narrow, PAYMENTS])

    entries = [parse_entry(each) for each in value.split(",")]
    check_entries(entries)
    assert list(map(str, entries)) == [
        "payments/web-*=192.0.2.11+2001:db8::11@198.51.100.0/24+2001:db8:1::/48",
        "payments/*=192.0.2.10",
    ]


def test_single_address_may_have_its_length_or_not():
    entry = {"addresses": ["192.0.2.10/32", "fd01::1/128"], "to": ["198.51.100.7", "fd02::7"]}

    expected = "payments/*=192.0.2.10+fd01::1@198.51.100.7/32+fd02::7/128"
    assert text_of([PAYMENTS | entry]) == expected


@pytest.mark.parametrize(
    ("entries", "cause"),
    [
        ([{"namespace": "payments"}], "addresses"),
        ([{**PAYMENTS, "addresses": ["192.0.2.0/24"]}], "addresses takes single IP addresses"),
        ([{**PAYMENTS, "addresses": ["fd00::/32"]}], "addresses takes single IP addresses"),
        ([{**PAYMENTS, "addresses": ["example.org"]}], "addresses takes single IP addresses"),
        ([{**PAYMENTS, "addresses": ["192.0.2.1", "192.0.2.1/32"]}], "is there twice"),
        ([{**PAYMENTS, "to": ["example.org"]}], "example.org.*domainNames"),
        ([{**PAYMENTS, "to": ["https://a.example"]}], "a.example.*domainNames"),
        ([{**PAYMENTS, "to": ["198.51.100.7:443"]}], "without names or ports"),
        ([{**PAYMENTS, "to": ["10.33.0.1"]}], "inside the address range of pods"),
        ([{**PAYMENTS, "addresses": ["192.0.2.300"]}], 'has no part "300"'),
        ([{**PAYMENTS, "addresses": ["fd00::1", "fd00:0::1"]}], "is there twice"),
        ([{**PAYMENTS, "addresses": ["127.0.0.1"]}], "holds loopback addresses"),
        ([{**PAYMENTS, "addresses": ["10.32.0.9"]}], "inside the address range of pods"),
        ([{**PAYMENTS, "to": ["10.33.0.0/16"]}], "inside the address range of pods"),
        ([{**PAYMENTS, "to": ["198.51.100.1/24"]}], "has host bits"),
        ([PAYMENTS, {**PAYMENTS, "name": "web"}], "would never apply"),
        (
            [{**PAYMENTS, "to": ["198.51.0.0/16"]}, {**PAYMENTS, "to": ["198.51.100.0/24"]}],
            "would never apply",
        ),
    ],
)
def test_wrong_entry_is_refused_with_its_cause(entries, cause):
    with pytest.raises(Refused, match=cause):
        render({"egress": entries, "ipam": {"ranges": ["10.32.0.0/12"]}})


@pytest.mark.parametrize("entry", [{"addresses": ["10.244.0.9"]}, {"to": ["10.244.1.0/24"]}])
def test_range_of_the_old_network_is_refused_during_a_migration(entry):
    entries = [{"namespace": "shop", "addresses": ["192.0.2.10"]} | entry]
    values = {"ipam": {"ranges": ["10.32.0.0/12"]}, "migration": {"from": "10.244.0.0/16"}}

    with pytest.raises(Refused, match=r"egress: .* inside the address range of pods, 10\.244"):
        render({"egress": entries, **values})
