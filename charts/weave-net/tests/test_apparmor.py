"""Only the pods whose containers talk over Unix sockets leave the runtime's AppArmor profile."""

import re
import shutil
import subprocess

import pytest
import yaml

from tests.k8s.rendering import CHART, one, render

PREFIX = "container.apparmor.security.beta.kubernetes.io/"
UNCONFINED = {"type": "Unconfined"}
OWN = {"type": "Localhost", "localhostProfile": "own"}
SERVICES = {"gossip", "ipam", "router", "cni-shim", "weave"}
ALL = {"encryption": "on", "web": {"enabled": True, "viewer": True}, "store": {"type": "redis"}}


def pods(items):
    return {
        item["metadata"]["name"]: item["spec"].get("template", item)
        for item in items
        if item["kind"] == "Pod" or "template" in item.get("spec", {})
    }


def annotated(pod):
    notes = pod["metadata"].get("annotations") or {}
    return {key.removeprefix(PREFIX): note for key, note in notes.items() if key.startswith(PREFIX)}


def profile(pod):
    return pod["spec"]["securityContext"].get("appArmorProfile")


def test_only_agent_sleeve_and_cleaners_are_unconfined():
    found = pods(render(ALL, "--kube-version=1.30.0"))

    unconfined = {name for name, pod in found.items() if profile(pod) or annotated(pod)}
    assert unconfined == {"weave-net", "weave-net-sleeve", "weave-net-uninstall"}
    assert all(profile(found[name]) == UNCONFINED for name in unconfined)


@pytest.mark.parametrize(
    ("values", "further"),
    [
        ({}, {"npc"}),
        ({"networkPolicy": {"enabled": False}}, {"no-policies"}),
        (ALL, {"npc", "remote", "redis"}),
    ],
)
def test_kubernetes_1_29_gets_annotations_instead_of_the_field(values, further):
    found = pods(render(values, "--kube-version=1.29.4"))

    assert annotated(found["weave-net"]) == dict.fromkeys(SERVICES | further, "unconfined")
    for pod in found.values():
        names = {
            e["name"] for e in pod["spec"]["containers"] + pod["spec"].get("initContainers", [])
        }
        assert annotated(pod).keys() <= names
        assert profile(pod) is None


@pytest.mark.parametrize(
    ("values", "of_pod", "notes"),
    [
        ({"podSecurityContext": {"appArmorProfile": OWN}}, OWN, {}),
        ({"securityContext": {"router": {"appArmorProfile": OWN}}}, None, {}),
        (
            {"podAnnotations": {f"{PREFIX}router": "localhost/own"}},
            None,
            {"router": "localhost/own"},
        ),
    ],
)
def test_choice_of_the_operator_stays(values, of_pod, notes):
    agent = pods(render(values))["weave-net"]

    assert (profile(agent), annotated(agent)) == (of_pod, notes)


def test_header_of_the_manifest_makes_it_fit_kubernetes_1_29(tmp_path):
    manifest = shutil.copy(CHART.with_suffix(".yaml"), tmp_path / "weave-net.yaml")
    [command] = re.findall(r"(?m)^#   (sed .*)", manifest.read_text())

    subprocess.run(["sh", "-ec", command], cwd=tmp_path, check=True)

    items = [item for item in yaml.safe_load_all(manifest.read_text()) if item]
    agent = one(items, "DaemonSet")["spec"]["template"]
    assert agent["spec"]["securityContext"].keys() == {
        "fsGroup",
        "seLinuxOptions",
        "seccompProfile",
    }
    assert annotated(agent).keys() == SERVICES | {"npc"}
