"""The values of former releases, with the present chart."""

from __future__ import annotations

import shutil
import subprocess

import pytest
import yaml

from tests.k8s.rendering import CHART, agent, containers, environment, notes, one, render

# Helm would create another secret each time.
FIXED = ("--set", "mesh.secret.existingSecret=mine")
NO_POLICIES = {"networkPolicy": {"enabled": False}}
# A former default cannot be told from a choice.
API = {"networkPolicy": {"podSource": "api"}}


def values_of(release):
    command = ["git", "show", f"{release}:charts/weave-net/values.yaml"]
    return subprocess.check_output(command, cwd=CHART, text=True)


@pytest.mark.parametrize(
    ("release", "meaning"),
    [
        ("8b88488", NO_POLICIES),
        ("ad7b1ef1", API),
        ("7e9261b2", API),
        ("f2279f30", API),
        ("0694ada8", {"networkPolicy": {"nameServers": ["kube-system/kube-dns", "169.254.20.10"]}}),
        ("8e00c089", {}),
        ("c6929a22", {}),
    ],
)
def test_former_values_work_as_a_file_and_when_they_are_reused(release, meaning, tmp_path):
    """With --reuse-values Helm puts the former values in place of the chart's defaults."""
    former = yaml.safe_load(values_of(release))
    chart = shutil.copytree(CHART, tmp_path / "chart")
    (chart / "values.yaml").write_text(values_of(release))
    meaning = meaning | {"ipam": former["ipam"]}
    if "bandwidth" in former["cni"]:
        meaning["cni"] = {"bandwidth": False}
    if "strictNodeEgress" in former["networkPolicy"]:
        policies = meaning.get("networkPolicy", {}) | {"strictNodeEgress": False}
        meaning["networkPolicy"] = policies
    same_mtu = {"reserveMtu": "reserveMtu" in former}

    assert render(former, *FIXED) == render(meaning, *FIXED)
    assert render({"alwaysRenderHooks": True}, *FIXED, chart=chart) == render(
        meaning | same_mtu, *FIXED
    )


def test_notes_say_when_reused_values_leave_the_own_node_open():
    words = "do NOT keep a pod from its own node"
    former = yaml.safe_load(values_of("c6929a22")) | {"encryption": "on"}

    assert words in notes(former)
    assert words not in notes()
    assert environment(containers({})["npc"])["WEAVE_STRICT_NODE_EGRESS"] == "true"


def test_notes_say_when_reused_values_ignore_bandwidth_annotations():
    words = "bandwidth annotations of pods are IGNORED"

    assert words in notes(yaml.safe_load(values_of("c6929a22")))
    assert words not in notes()


def test_later_value_gets_its_default_and_given_values_stay(tmp_path):
    chart = shutil.copytree(CHART, tmp_path / "chart")
    (chart / "defaults.json").write_text('{"mesh": {"later": {"n": 7}, "connLimit": 30}}')
    (chart / "templates/later.yaml").write_text(
        '{{- include "weave-net.defaults" . -}}\n'
        "kind: Later\nmetadata: {name: weave-net}\nmesh: {{ toJson .Values.mesh }}"
    )

    mesh = one(render({"mesh": {"connLimit": 0}}, chart=chart), "Later")["mesh"]

    assert (mesh["later"], mesh["connLimit"]) == ({"n": 7}, 0)


def test_each_template_begins_with_the_defaults():
    templates = [*CHART.glob("templates/**/*.yaml"), CHART / "templates/NOTES.txt"]

    first_lines = {each.read_text().splitlines()[0] for each in templates}

    assert first_lines == {'{{- include "weave-net.defaults" . -}}'}


def test_removed_defaults_do_not_return():
    pod = agent({"nodeSelector": {"kubernetes.io/os": None, "a": "b"}, "tolerations": None})

    assert pod["nodeSelector"] == {"a": "b"}
    assert [each["key"] for each in pod["tolerations"]] == ["weave-net.io/not-ready"]


@pytest.mark.parametrize(
    ("encryption", "mode"),
    [
        ({"enabled": False}, "off"),
        ({"enabled": True}, "on"),
        ({"enabled": False, "mode": "on"}, "on"),
    ],
)
def test_former_name_of_encryption_works_and_gives_way(encryption, mode):
    values = {"encryption": encryption}

    assert environment(containers(values)["router"])["WEAVE_ENCRYPTION"] == mode
    assert f"encryption.enabled is a former name: set encryption={mode}." in notes(values)


def test_forms_that_the_first_chart_accepted_work():
    values = {
        "image": {"repository": "weave-net@sha256", "tag": "a" * 64},
        "tolerations": [{"key": "a", "operator": "", "effect": ""}],
        "otlpEndpoint": "http://collector:4317/v1/traces",
        "kubernetes": {"apiServer": None},
    }

    assert containers(values)["router"]["image"] == "weave-net@sha256:" + "a" * 64
