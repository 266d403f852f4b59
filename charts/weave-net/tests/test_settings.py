"""The values that apply without a restart."""

import pytest

from tests.k8s.rendering import containers, environment, one, render

CHANGED = {
    "egress": [{"namespace": "shop", "addresses": ["192.0.2.10"]}],
    "networkPolicy": {"nameServers": ["dns/coredns", "fd00::a"], "staging": "admin"},
}


def test_change_leaves_the_pods_as_they_are():
    before, after = render(), render(CHANGED)

    assert one(before, "DaemonSet")["spec"] == one(after, "DaemonSet")["spec"]
    assert one(after, "ConfigMap", "weave-net-settings")["data"] == {
        "egress": "shop/*=192.0.2.10",
        "nameServers": "dns/coredns,fd00::a",
        "staging": "admin",
    }


@pytest.mark.parametrize(("value", "text"), [(False, "false"), (True, "true")])
def test_staging_is_text(value, text):
    found = one(render({"networkPolicy": {"staging": value}}), "ConfigMap", "weave-net-settings")

    assert found["data"]["staging"] == text


def test_three_services_know_the_config_map():
    given = {name: environment(each) for name, each in containers().items()}

    assert {
        name: each.get("WEAVE_LIVE_SETTINGS") for name, each in given.items()
    }.items() >= dict.fromkeys(
        ("gossip", "router", "npc"), "kube-system/weave-net-settings"
    ).items()


def test_agents_only_read_it():
    rules = [rule for item in render() if "rules" in item for rule in item["rules"]]

    fitting = [
        rule["verbs"]
        for rule in rules
        if "configmaps" in rule["resources"]
        and "weave-net-settings" in rule.get("resourceNames", ())
    ]
    assert fitting == [["list", "watch"]]


def test_image_of_a_former_release_gets_the_variables():
    found = containers(CHANGED | {"image": {"tag": "0.2.0"}})

    assert environment(found["router"])["WEAVE_EGRESS"] == "shop/*=192.0.2.10"
    assert environment(found["npc"])["WEAVE_STAGING"] == "admin"
    assert "WEAVE_LIVE_SETTINGS" not in environment(found["gossip"])
