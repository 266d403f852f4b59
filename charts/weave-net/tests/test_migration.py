"""The values `name`, `port` and `migration.from`. test_upgrade.py has what needs a cluster."""

import json
import re

import pytest

from tests.k8s.rendering import CHART, Refused, environment, notes, one, render
from weave_model.footprint import Footprint

BESIDE = {
    "name": "weave-next",
    "port": 6793,
    "migration": {"from": "10.32.0.0/12"},
    "ipam": {"ranges": ["10.48.0.0/12"]},
}


def test_nothing_has_a_name_or_a_port_of_weave_net():
    files = [f"-f{CHART}/ci/{name}-values.yaml" for name in ("encrypted", "observed", "web")]
    files.append("--set=web.existingSecret=a,api.remote.existingSecret=b")

    items = [item for item in render(BESIDE, *files) if item["kind"] != "ConfigMap"]

    assert all(item["metadata"]["name"].startswith("weave-next") for item in items)
    text = json.dumps([item for item in items if item["kind"] != "PrometheusRule"])
    # The image and the version of the chart keep the name, and so do keys of taints.
    assert re.findall(r"weave-net(?![:.]|-\d).{20}|\b678[1-5]\b", text) == []
    assert "?weave-next" in json.dumps(one(items, "PrometheusRule", "weave-next"))


def test_containers_get_the_ports_of_the_footprint():
    items = render(BESIDE | {"metrics": {"enabled": True}})
    pod = one(items, "DaemonSet", "weave-next")["spec"]["template"]["spec"]
    found, ports = {each["name"]: each for each in pod["containers"]}, Footprint(6793)

    for container in found.values():
        assert environment(container)["WEAVE_BASE_PORT"] == "6793"
        assert environment(container)["WEAVE_MIGRATION_FROM"] == "10.32.0.0/12"
    assert found["router"]["readinessProbe"]["httpGet"]["port"] == ports.router_http_port
    assert found["npc"]["readinessProbe"]["httpGet"]["port"] == ports.npc_http_port
    assert [each["hostPort"] for each in found["gossip"]["ports"]] == [6793, ports.metrics_port]


@pytest.mark.parametrize(
    ("values", "words"),
    [
        ({"ipam": {"ranges": []}}, "without ipam.ranges"),
        ({"ipam": {"ranges": ["10.32.0.0/11"]}}, "overlaps 10.32.0.0/12"),
        ({"migration": {"from": "10.32.0.1/12"}}, "host bits"),
        ({"migration": {"from": "10.1.0.0/16,10.2.0.0/16"}}, "one address family"),
        ({"networkPolicy": {"podSource": "mesh"}}, "podSource=mesh"),
        ({"cni": {"exclusive": True}}, "cni.exclusive"),
        ({"name": "weave-net"}, "name=weave-next"),
        ({"port": 6783}, "port=6793"),
        ({"port": 6775}, "stay clear"),
        ({"port": 6792}, "stay clear"),
    ],
)
def test_harmful_values_are_refused(values, words):
    with pytest.raises(Refused, match=words):
        render(BESIDE | values)


def test_notes_give_the_next_step():
    text = notes(BESIDE)

    assert "daemonset/weave-next" in text
    assert "weave-net.io/switched=true" in text
    assert "older pods have no network" not in text


@pytest.mark.parametrize(("old", "is_rendered"), [("", True), ("10.32.0.0/12", False)])
def test_cleanup_is_rendered_without_a_cluster(old, is_rendered):
    items = render(BESIDE | {"migration": {"from": old, "cleanUp": True}})

    assert ("weave_router.legacy_rules" in str(items)) is is_rendered


@pytest.mark.parametrize(
    ("migration", "is_mounted"),
    [
        ({"from": "10.42.0.0/16", "k3s": True}, True),
        ({"from": "", "k3s": True, "cleanUp": True}, True),
        ({"from": "", "k3s": True}, False),
        ({"from": "10.42.0.0/16"}, False),
    ],
)
def test_folders_of_k3s_are_mounted_only_during_its_move(migration, is_mounted):
    items = render({"migration": migration, "ipam": {"ranges": ["10.40.0.0/16"]}})
    containers = one(items, "DaemonSet")["spec"]["template"]["spec"]["containers"]

    mounting = [each["name"] for each in containers if "/rancher/" in json.dumps(each)]
    told = [each["name"] for each in containers if "WEAVE_MIGRATION_K3S" in environment(each)]

    assert (mounting, told) == ((["cni-shim"], ["cni-shim", "weave"]) if is_mounted else ([], []))


def test_move_from_k3s_needs_the_default_cni_folders():
    values = {"migration": {"from": "10.42.0.0/16", "k3s": True}, "cni": {"binDir": "/other"}}

    with pytest.raises(Refused, match="remove both values"):
        render(BESIDE | values)
