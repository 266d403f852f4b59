"""templates/_validate.tpl and values.schema.json."""

from __future__ import annotations

from typing import Any

import pytest

from tests.k8s.rendering import Object, Refused, render


def _redis(url: str, **more: str) -> Object:
    return {"store": {"type": "redis", "redis": {"url": url, **more}}}


@pytest.mark.parametrize(
    ("values", "sentence"),
    [
        (
            {"encryption": "on", "mesh": {"secret": {"enabled": False}}},
            "encryption=on with mesh.secret.enabled=false",
        ),
        (
            {"encryption": "permissive", "direct": True},
            "encryption=permissive with direct=true",
        ),
        ({"trustedSubnets": ["10.0.1.5/24"]}, "trustedSubnets: 10.0.1.5/24 has host bits set"),
        ({"trustedSubnets": ["office"]}, "trustedSubnets"),
        (
            {"ipam": {"ranges": ["10.0.0.0/16", "10.1.0.0/16"]}},
            "ipam.ranges: 10.0.0.0/16 and 10.1.0.0/16 are of one address family",
        ),
        (
            {"ipam": {"ranges": ["fd00::/48"]}, "mtu": 1000},
            "mtu=1000: IPv6 needs at least 1280",
        ),
        (
            {"mesh": {"secret": {"enabled": False, "existingSecret": "mine"}}},
            "mesh.secret.existingSecret=mine with mesh.secret.enabled=false",
        ),
        (
            {"api": {"remote": {"enabled": True}}},
            "api.remote.enabled=true without api.remote.existingSecret",
        ),
        (
            {"api": {"remote": {"existingSecret": "mine"}}},
            "api.remote.existingSecret=mine with api.remote.enabled=false",
        ),
        (
            {"web": {"enabled": True, "existingSecret": "mine"}},
            "web.enabled=true with api.remote.enabled=false",
        ),
        (
            {
                "api": {"remote": {"enabled": True, "existingSecret": "nodes"}},
                "web": {"enabled": True},
            },
            "web.enabled=true without web.existingSecret",
        ),
        ({"web": {"viewer": True}}, "web.viewer=true with web.enabled=false"),
        (
            {"web": {"existingSecret": "mine"}},
            "web.existingSecret=mine with web.enabled=false",
        ),
        (
            {"store": {"redis": {"url": "redis://x"}}},
            "store.redis.url is set with store.type=sqlite",
        ),
        (
            {"store": {"redis": {"existingSecret": "mine"}}},
            "store.redis.existingSecret=mine with store.type=sqlite",
        ),
        (
            _redis("redis://x", existingSecret="mine"),
            "store.redis.url is set as well as store.redis.existingSecret=mine",
        ),
        (_redis("redis://:secret@x:6379/0"), "store.redis.url holds a user or a password"),
        (_redis("rediss://user:secret@x"), "store.redis.url holds a user or a password"),
        (_redis("redis://x/0?password=secret"), "store.redis.url holds a user or a password"),
        *(
            ({"ipam": {"ranges": [unusable]}}, f"ipam.ranges: {sentence}")
            for unusable, sentence in (
                ("127.0.0.0/8", "pods cannot use 127.0.0.0/8: 127.0.0.0/8 holds loopback"),
                ("169.254.0.0/16", "pods cannot use 169.254.0.0/16"),
                ("0.0.0.0/0", "pods cannot use 0.0.0.0/0"),
                ("224.0.0.0/4", "pods cannot use 224.0.0.0/4"),
                ("10.0.0.0/33", "10.0.0.0/33 is not a range"),
                ("10.300.0.0/16", '10.300.0.0/16 is not a range: an address has no part "300"'),
                ("010.32.0.0/12", '010.32.0.0/12 is not a range: an address has no part "010"'),
                ("fd00::1/64", "fd00::1/64 has host bits set"),
                ("fd00:::/64", "fd00:::/64 is not a range"),
                ("fd00:1:2:3:4:5:6:7:8/64", "fd00:1:2:3:4:5:6:7:8/64 is not a range in CIDR form"),
                ("fd00::/129", "fd00::/129 is not a range: the length is at most 128"),
                ("fe00::/8", "pods cannot use fe00::/8: fe80::/10 holds link-local"),
                ("10.32.0.1/12", "10.32.0.1/12 has host bits set"),
                ("10.32.0.0/31", "10.32.0.0/31 is too small"),
                ("fe80::/64", "pods cannot use fe80::/64"),
                ("ff02::/64", "pods cannot use ff02::/64"),
                ("::1/128", "::1/128 is too small"),
                ("::/64", "pods cannot use ::/64"),
            )
        ),
        (
            {"ipam": {"ranges": ["10.32.0.0/12"], "defaultSubnets": ["10.64.0.0/16"]}},
            "ipam.defaultSubnets: 10.64.0.0/16 is outside of ipam.ranges (10.32.0.0/12)",
        ),
        (
            {"ipam": {"ranges": ["fd00::/48"], "defaultSubnets": ["fd01::/64"]}},
            "ipam.defaultSubnets: fd01::/64 is outside of ipam.ranges (fd00::/48)",
        ),
        ({"ipam": {"defaultSubnets": ["10.32.0.4/32"]}}, "10.32.0.4/32 is too small"),
        (
            {"extraEnv": [{"name": "IPALLOC_RANGE", "value": "10.0.0.0/8"}]},
            "extraEnv: the chart sets IPALLOC_RANGE itself; use ipam.ranges",
        ),
        (
            {"extraEnv": [{"name": "WEAVE_ENCRYPTION", "value": "on"}]},
            "extraEnv: the chart sets WEAVE_ENCRYPTION itself; use encryption",
        ),
        (
            {"extraEnv": [{"name": "A", "value": "1"}, {"name": "A", "value": "2"}]},
            "extraEnv: A is there twice",
        ),
        ({"cni": {"binDir": "/var/lib/weave"}}, "cni.binDir=/var/lib/weave: expected a folder"),
        ({"mesh": {"connLimit": 1}}, "mesh.connLimit=1: with one link per node"),
        ({"cni": {"binDir": "/"}}, "cni.binDir=/: expected a folder"),
        ({"cni": {"confDir": "/etc/.."}}, "cni.confDir=/etc/..: expected a folder"),
        ({"kubernetes": {"startupTaint": "a b"}}, "kubernetes.startupTaint=a b: expected"),
        (
            {"metrics": {"podMonitor": {"enabled": True}}},
            "metrics.podMonitor.enabled=true with metrics.enabled=false",
        ),
        (
            {"metrics": {"alerts": {"enabled": True}}},
            "metrics.alerts.enabled=true with metrics.enabled=false",
        ),
    ],
)
def test_impossible_combinations_are_refused(values: dict[str, Any], sentence: str) -> None:
    with pytest.raises(Refused) as refused:
        render(values)
    assert sentence in str(refused.value)
    assert "secret@" not in str(refused.value)


@pytest.mark.parametrize(
    ("ranges", "subnets"),
    [
        (["10.32.0.0/12"], ["10.40.0.0/16"]),
        (["100.64.0.0/10", "fd00:10::/48"], ["fd00:10::/64"]),
        (["172.16.0.0/12"], []),
        (["192.168.0.0/24"], ["192.168.0.128/25"]),
        (["2001:db8::/48"], []),
        (["2001:DB8:0:0:0:0:0:0/33"], ["2001:db8:7000::/36"]),
    ],
)
def test_ranges_that_pods_can_use_are_taken(ranges: list[str], subnets: list[str]) -> None:
    assert render({"ipam": {"ranges": ranges, "defaultSubnets": subnets}})


def test_an_address_of_a_socket_holds_no_password() -> None:
    assert render(_redis("unix:///run/redis@host/redis.sock"))


@pytest.mark.parametrize(
    ("values", "place"),
    [
        ({"ipam": {"range": "10.0.0.0/8"}}, "range"),
        ({"mtu": 100}, "mtu"),
        # A key without a value removes the default.
        ({"ipam": {"ranges": None}}, "missing property 'ranges'"),
        ({"mesh": None}, "missing property 'mesh'"),
        ({"extraEnv": [{"name": "TZ", "valeu": "UTC"}]}, "valeu"),
        ({"tolerations": [{"key": "gpu", "operater": "Exists"}]}, "operater"),
        ({"kubernetes": {"apiServer": "api.example:70000"}}, "apiServer"),
        ({"kubernetes": {"apiServer": "fd00::1:6443"}}, "apiServer"),
        ({"image": {"repository": "registry:5000/weave-net:0.1.0"}}, "repository"),
        ({"image": {"tag": ":0.1.0"}}, "tag"),
        ({"log": {"level": "loud"}}, "level"),
        ({"store": {"type": "mysql"}}, "type"),
        ({"maxUnavailable": "0%"}, "maxUnavailable"),
        ({"extraEnv": [{"name": "TZ", "value": 1}]}, "extraEnv"),
        ({"cni": {"confDir": "/etc/cni, x"}}, "confDir"),
        ({"store": {"type": "redis", "redis": {"url": "redis://host/name"}}}, "url"),
    ],
)
def test_values_of_a_wrong_form_are_named(values: dict[str, Any], place: str) -> None:
    with pytest.raises(Refused, match="don't meet the specifications") as refused:
        render(values)
    assert place in str(refused.value)


def test_lists_and_maps_may_be_empty() -> None:
    """`nodeSelector: null` is the only way to remove a default label."""
    names = ("nodeSelector", "tolerations", "resources", "podAnnotations", "extraEnv")

    assert render(dict.fromkeys(names))


@pytest.mark.parametrize("text", ["10.0.0.0", "example.org", "10.0.0.0/8/8", "0.0.0.0/x"])
@pytest.mark.parametrize(
    "value",
    [
        *("ipam.ranges[0]", "ipam.defaultSubnets[0]", "trustedSubnets[0]", "nonMasqueradeCidrs[0]"),
        "ipam.ranges[0]=10.48.0.0/12,migration.from",
        "gatewayPods[0].namespace=a,gatewayPods[0].name=b,gatewayPods[0].networks[0]",
    ],
)
def test_wrong_network_is_refused_with_an_example(value, text):
    with pytest.raises(Refused, match=f"{text} is not a range in CIDR form, such as"):
        render({}, f"--set={value}={text}")
