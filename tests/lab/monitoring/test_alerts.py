"""promtool applies the chart's alerts to the metrics that the services of a lab serve."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import yaml

from tests.k8s.rendering import one, render
from tests.lab.monitoring.prometheus import PORT
from tests.lab.monitoring.test_monitoring import SERVICES, scrape
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Node

pytestmark = pytest.mark.lab

_OF = ",".join(f"{name}=127.0.0.1:{port}" for name, port in SERVICES.items() if name != "npc")
_NO_UDP = """table inet test {{ chain input {{ type filter hook prerouting priority -400;
ip saddr {} meta l4proto udp drop; }}; }}"""
Check = Callable[..., None]


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    environment = {"WEAVE_METRICS_ADDR": f":{PORT}", "WEAVE_METRICS_OF": _OF}
    spec = LabSpec(name="t-alerts", nodes=3, address_range="10.32.0.0/28", environment=environment)
    with Lab.up(spec) as made:
        wait_until(lambda: not any(map(problems, made.nodes())))
        yield made


@pytest.fixture(scope="module")
def assert_alerts(lab: Lab, tmp_path_factory: pytest.TempPathFactory) -> Check:
    """Takes all alerts that fire if the metrics stay as they are: name, node and kind."""
    folder: Path = tmp_path_factory.mktemp("alerts")
    rules = one(
        render({"metrics": {"enabled": True, "alerts": {"enabled": True}}}), "PrometheusRule"
    )
    (folder / "rules.yaml").write_text(yaml.safe_dump(rules["spec"]))

    def check(*alerts: tuple[str, str, str]) -> None:
        series = [
            {"series": f'{name}{{instance="{node.name}",{labels}}}', "values": f"{value}x40"}
            for node in lab.nodes()
            for name, labels, value in re.findall(r"(?m)^(weave\w+)(?:{(.*)})? (\S+)", scrape(node))
        ]
        query = 'count by (alertname, instance, kind) (ALERTS{alertstate="firing"})'
        form = '{{alertname="{}",instance="{}",kind="{}"}}'
        found = [{"labels": re.sub(r',\w+=""', "", form.format(*e)), "value": 1} for e in alerts]
        expected = {"expr": query, "eval_time": "35m", "exp_samples": found}
        test = {"interval": "1m", "input_series": series, "promql_expr_test": [expected]}
        whole = {"rule_files": ["rules.yaml"], "tests": [test]}
        (folder / "test.yaml").write_text(yaml.safe_dump(whole))
        command = ["promtool", "test", "rules", str(folder / "test.yaml")]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr

    return check


def problems(node: Node) -> list[tuple[str, str]]:
    listed = json.loads(node.exec(["weave", "report"]).stdout)["ProblemList"]
    return [(each["Service"], each["Kind"]) for each in listed]


def test_healthy_cluster_has_no_alert(assert_alerts: Check) -> None:
    assert_alerts()


def test_new_relay_fires_an_alert(lab: Lab, assert_alerts: Check) -> None:
    ends = lab.node("n1"), lab.node("n2")
    for own, other in (ends, ends[::-1]):
        own.exec(["nft", "-f", "-"], stdin=_NO_UDP.format(other.address)).check_returncode()
    try:
        wait_until(lambda: all('reason="fault"} 1' in scrape(each) for each in ends))

        assert [problems(each) for each in ends] == [[("router", "path")]] * 2
        assert_alerts(*(("WeavePathRelayed", each.name, "") for each in ends))
    finally:
        for each in ends:
            each.exec(["nft", "delete table inet test"])
    wait_until(lambda: not any(map(problems, ends)))


def test_service_without_an_answer_is_one_problem(lab: Lab, assert_alerts: Check) -> None:
    node = lab.node("n3")
    node.kill("ipam")
    try:
        wait_until(lambda: "weave_cni_ready 0" in scrape(node))

        assert problems(node) == [("ipam", "no-answer")]
        assert_alerts(("WeaveServiceDown", "n3", ""), ("WeaveNodeNotReady", "n3", ""))
    finally:
        node.start("ipam")
    wait_until(lambda: not problems(node))


@pytest.mark.nightly
@pytest.mark.parametrize("service", ["gossip", "router", "cni-shim"])
def test_each_other_service_without_an_answer_is_one_problem(lab: Lab, service: str) -> None:
    node = lab.node("n3")
    node.kill(service)
    try:
        wait_until(lambda: f'weave_service_up{{service="{service}"}} 0' in scrape(node))

        assert problems(node) == [(service, "no-answer")]
    finally:
        node.start(service)
    wait_until(lambda: not any(map(problems, lab.nodes())))


def test_full_pod_cidr_fires_a_critical_alert(lab: Lab, assert_alerts: Check) -> None:
    # The nodes have three of the fourteen addresses.
    for number in range(11):
        lab.node("n1").add_pod(f"p{number}")
    full = [("ipam", "range-full")]
    wait_until(lambda: all(problems(each) == full for each in lab.nodes()))

    assert_alerts(
        ("WeaveRangeNearlyFull", "", ""),
        *(("WeaveProblem", each.name, "range-full") for each in lab.nodes()),
        *(("WeaveNodeNotReady", each.name, "") for each in lab.nodes()),
    )
