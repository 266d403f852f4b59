"""The chart as Flux, Argo CD and a parent chart render it."""

import re
import shutil

import pytest
import yaml

from tests.k8s.rendering import CHART, Refused, one, render

LABEL_VALUE = re.compile(r"[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?")
ALL_PARTS = {
    "alwaysRenderHooks": True,
    "encryption": "on",
    "web": {"enabled": True, "viewer": True},
    "metrics": {"enabled": True, "alerts": {"enabled": True}, "dashboards": {"enabled": True}},
}


def parent(folder, **dependency):
    shutil.copytree(CHART, folder / "charts/weave-net")
    needs = [{"name": "weave-net", "version": ">0.0.0-0", **dependency}]
    facts = {"apiVersion": "v2", "name": "platform", "version": "1.0.0", "dependencies": needs}
    (folder / "Chart.yaml").write_text(yaml.safe_dump(facts))
    return folder


@pytest.mark.parametrize(
    "version",
    [
        "0.2.0+0123456789ab",
        "0.3.0-dev.20260131120000.g1a2b3c4d.d1a2b3c4d+0123456789ab",
        *(f"0.3.0-{'a' * 46}{mark}{'b' * 20}" for mark in "+.-"),
    ],
)
def test_any_version_gives_valid_labels(tmp_path, version):
    chart = shutil.copytree(CHART, tmp_path / "chart")
    facts = yaml.safe_load((chart / "Chart.yaml").read_text())
    facts |= {"version": version, "appVersion": version}
    (chart / "Chart.yaml").write_text(yaml.safe_dump(facts))

    items = render(ALL_PARTS, chart=chart)

    items.append(one(items, "DaemonSet")["spec"]["template"])
    values = {value for each in items for value in each["metadata"].get("labels", {}).values()}
    assert [each for each in values if not LABEL_VALUE.fullmatch(each)] == []


@pytest.mark.parametrize("alias", ["weave-net", "podNetwork", "_cni"])
def test_subchart_has_the_objects_of_the_chart(tmp_path, alias):
    chart = parent(tmp_path, alias=alias, condition=f"{alias}.enabled")
    values = {alias: ALL_PARTS | {"enabled": True}, "global": {"name": "a", "image": {"tag": "b"}}}

    items = render(values, chart=chart)

    label = "'helm.sh/chart': '{}-".format
    renamed = str(items).replace(label(alias.strip("_")), label("weave-net"))
    assert renamed == str(render(ALL_PARTS))
    assert render({alias: {"enabled": False}}, chart=chart) == []


def test_subchart_is_not_installed_against_its_value(tmp_path):
    with pytest.raises(Refused, match=r"`condition: cni\.enabled`"):
        render({"cni": {"enabled": False}}, chart=parent(tmp_path, alias="cni"))


def test_job_that_deletes_itself_is_a_hook_for_argo_cd():
    items = render({}, "--set=alwaysRenderHooks=false")

    (job,) = (each for each in items if each["kind"] == "Job")
    assert job["metadata"]["annotations"] == {"argocd.argoproj.io/hook": "Sync"}
