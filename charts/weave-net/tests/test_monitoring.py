"""Metrics, alerts and dashboards."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.cog.plugins import register_default_plugins
from grafana_foundation_sdk.models.dashboard import Dashboard

from tests.k8s.rendering import CHART, Object, containers, environment, one, render

DASHBOARDS = sorted((CHART / "monitoring" / "dashboards").iterdir())
ON: Object = {"metrics": {"enabled": True, "podMonitor": {"enabled": True}}}


def test_pod_monitor_selects_the_metrics_port_of_the_agents() -> None:
    items = render(ON)
    monitor = one(items, "PodMonitor")["spec"]
    labels = one(items, "DaemonSet")["spec"]["template"]["metadata"]["labels"]
    ports = [port for item in containers(ON).values() for port in item.get("ports", [])]

    assert monitor["selector"]["matchLabels"].items() <= labels.items()
    (endpoint,) = monitor["podMetricsEndpoints"]
    assert [p["containerPort"] for p in ports if p["name"] == endpoint["port"]] == [6782]
    assert endpoint["path"] == "/metrics"


def test_pod_monitor_has_the_given_labels() -> None:
    wanted = {"interval": "10s", "labels": {"release": "prometheus"}}
    monitor = one(
        render({"metrics": {"enabled": True, "podMonitor": {"enabled": True, **wanted}}}),
        "PodMonitor",
    )

    assert monitor["metadata"]["labels"]["release"] == "prometheus"
    assert monitor["spec"]["podMetricsEndpoints"][0]["interval"] == "10s"


def test_pod_monitor_is_off_by_default() -> None:
    assert [item for item in render() if item["kind"] == "PodMonitor"] == []


def test_port_of_the_metrics_includes_all_services() -> None:
    found = containers(ON)

    for name in ("gossip", "ipam"):
        services = environment(found[name])["WEAVE_METRICS_OF"].split(",")
        ports = {each.partition("=")[0]: int(each.rpartition(":")[2]) for each in services}
        assert ports == {
            service: found[service]["livenessProbe"]["httpGet"]["port"]
            for service in ("gossip", "ipam", "router", "npc", "cni-shim", "weave")
        }


def test_prometheus_gets_the_alerts() -> None:
    labels = {"release": "prometheus"}
    values = {"metrics": {"enabled": True, "alerts": {"enabled": True, "labels": labels}}}

    rule = one(render(values), "PrometheusRule")

    assert rule["spec"] == yaml.safe_load((CHART / "monitoring/alerts.yaml").read_text())
    assert rule["metadata"]["labels"]["release"] == "prometheus"


@pytest.mark.parametrize("path", DASHBOARDS, ids=lambda path: path.stem)
def test_dashboard_has_only_fields_that_grafana_knows(path: Path) -> None:
    """Grafana ignores a field that it does not know, for example one with a typing error."""
    register_default_plugins()
    dashboard = json.loads(path.read_text())

    known = json.loads(json.dumps(Dashboard.from_json(dashboard), cls=JSONEncoder))

    assert list(unknown(dashboard, known)) == []


def unknown(ours: Any, known: Any, place: str = "dashboard") -> Iterator[str]:
    """The places of values that Grafana's model does not keep."""
    match ours, known:
        case dict(), dict():
            for key, value in ours.items():
                yield from unknown(value, known.get(key), f"{place}.{key}")
        case list(), list() if len(ours) == len(known):
            for number, pair in enumerate(zip(ours, known, strict=True)):
                yield from unknown(*pair, f"{place}[{number}]")
        case _ if ours != known:
            yield place


def test_grafana_gets_each_dashboard() -> None:
    items = render({"metrics": {"enabled": True, "dashboards": {"enabled": True}}})

    maps = [item for item in items if item["kind"] == "ConfigMap"]
    maps.remove(one(items, "ConfigMap", "weave-net-settings"))
    found = {name: json.loads(text) for item in maps for name, text in item["data"].items()}
    files = {path.name: path for path in (CHART / "monitoring/dashboards").iterdir()}
    assert found == {f"weave-net-{n}": json.loads(p.read_text()) for n, p in files.items()}
    assert {item["metadata"]["labels"]["grafana_dashboard"] for item in maps} == {"1"}
