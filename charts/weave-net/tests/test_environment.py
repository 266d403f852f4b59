"""The environment that templates/daemonset.yaml gives to the services."""

from __future__ import annotations

import importlib
from typing import Any

import pytest
import yaml

from tests.k8s.rendering import CHART, Refused, containers, render
from weave_runtime.configuration.config import _options

SERVICES = {"gossip", "ipam", "router", "npc", "cni-shim", "remote"}
# `weave_kubernetes` reads this, and only these services use it.
API_SERVER = {service: {"WEAVE_KUBE_API_SERVER"} for service in ("gossip", "npc")}
EVERYTHING = {
    "direct": True,
    "fastPath": "auto",
    "mesh": {"clusterId": "a"},
    "networkPolicy": {"staging": True},
    "store": {"type": "redis"},
    "kubernetes": {"apiServer": "a:1", "startupTaint": "a/b"},
    "cni": {"exclusive": True, "bandwidth": True},
    "metrics": {"enabled": True},
    "api": {"remote": {"enabled": True, "existingSecret": "a", "administrators": ["b"]}},
    "otlpEndpoint": "http://a:4317",
}
MATRIX = [yaml.safe_load(path.read_text()) for path in sorted(CHART.glob("ci/*-values.yaml"))]


def variables(service: str) -> set[str]:
    """The variables of a service's options."""
    config = importlib.import_module(f"weave_{service.replace('-', '_')}.config").Config
    return {item.env for item in _options(config)}


@pytest.mark.parametrize("values", [{}, EVERYTHING, *MATRIX])
def test_each_variable_is_an_option_of_the_service_that_gets_it(values: dict[str, Any]) -> None:
    """A service ignores unknown variables, so a wrong name would have no effect."""
    found = containers({**values, "extraEnv": []})

    unknown = {
        (service, entry["name"])
        for service in found.keys() & SERVICES
        for entry in found[service]["env"]
        if entry["name"] not in variables(service) | API_SERVER.get(service, set())
    }

    assert not unknown


def test_extra_variables_never_repeat_those_of_the_chart() -> None:
    """Kubernetes loses one of two variables with the same name at the next upgrade."""
    found = containers(EVERYTHING).values()
    names = {entry["name"] for each in found for entry in each.get("env", ())}

    for name in names:
        with pytest.raises(Refused, match=f"extraEnv: the chart sets {name} itself"):
            render({"extraEnv": [{"name": name, "value": "other"}]})
