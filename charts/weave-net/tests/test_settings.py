"""The values that apply without a restart."""

import pytest

from tests.k8s.rendering import containers, environment, one, render

CHANGED = {
    "egress": [{"namespace": "shop", "addresses": ["192.0.2.10"]}],
    "networkPolicy": {
        "nameServers": ["dns/coredns", "fd00::a"],
        "staging": "admin",
        "record": ["shop", "pay"],
    },
}


def test_change_leaves_the_pods_as_they_are():
    before, after = render(), render(CHANGED)

    assert one(before, "DaemonSet")["spec"] == one(after, "DaemonSet")["spec"]
    assert one(after, "ConfigMap", "weave-net-settings")["data"] == {
        "egress": "shop/*=192.0.2.10",
        "nameServers": "dns/coredns,fd00::a",
        "record": "shop,pay",
        "staging": "admin",
    }


@pytest.mark.parametrize(("value", "text"), [(False, "false"), (True, "true")])
def test_staging_is_text(value, text):
    found = one(render({"networkPolicy": {"staging": value}}), "ConfigMap", "weave-net-settings")

    assert found["data"]["staging"] == text


@pytest.mark.parametrize("service", ["gossip", "router", "npc"])
def test_service_knows_the_config_map(service):
    given = environment(containers()[service])

    assert given["WEAVE_LIVE_SETTINGS"] == "kube-system/weave-net-settings"
