"""A real Prometheus reads a lab. Each panel and each alert of the chart finds data."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from scripts.site.metrics import declared_metrics
from tests.lab.faults.scene import add_pod, lab_with_npc, request
from tests.lab.monitoring.prometheus import ALERTS, MONITORING, PORT, Prometheus, prometheus
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Node

pytestmark = pytest.mark.lab

SERVICES = {"gossip": 6786, "ipam": 6787, "router": 6784, "cni-shim": 6788, "npc": 6781}
ENVIRONMENT = {
    "WEAVE_METRICS_ADDR": f":{PORT}",
    "WEAVE_METRICS_OF": ",".join(f"{name}=127.0.0.1:{port}" for name, port in SERVICES.items()),
    "EXPECT_NPC": "true",
    "WEAVE_POD_SOURCE": "mesh",
    "WEAVE_STAGING": "true",
    # npc reads the counters of policies at each comparison.
    "WEAVE_VERIFY_INTERVAL": "1s",
}
# What the published dashboards and alerts of Weave Net read.
WEAVE_NET = (
    *(f'weave_connections{{state="{each}"}}' for each in ("established", "failed", "pending")),
    *("rate(weave_connection_terminations_total[5m])", "weave_ips", "weave_max_ips"),
    *("weave_ipam_pending_allocates", "weave_ipam_pending_claims"),
    *("weave_ipam_unreachable_count", "weave_ipam_unreachable_percentage"),
    "weavenpc_blocked_connections_total",
)
POLICIES = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies"
STAGED = {"policy.weave-net.io/stage": "true"}
# A comparison that is false has no result. With `bool` its result is 0.
COMPARISON = re.compile(r" (==|>|<) ")


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    spec = LabSpec(name="t-monitoring", nodes=2, host="kubernetes", environment=ENVIRONMENT)
    with lab_with_npc(spec) as made:
        for name, notes in (("shop", {}), ("staged", STAGED)):
            metadata = {"namespace": "default", "name": name, "annotations": notes}
            selector = {"podSelector": {"matchLabels": {"app": name}}}
            policy = {"metadata": metadata, "spec": {**selector, "ingress": [{"from": [selector]}]}}
            request(made.node("n1"), "POST", POLICIES, policy)
        yield made


@pytest.fixture(scope="module")
def server(lab: Lab, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Prometheus]:
    with prometheus(lab, tmp_path_factory.mktemp("prometheus")) as made:
        ready = "sum(weave_cni_ready)"
        wait_until(lambda: [each[0]["value"][1] for each in made.query([ready]) if each] == ["2"])
        # The time of an ADD is only known if Prometheus has seen the counters before.
        for node in lab.nodes():
            add_pod(node, f"shop-{node.name}", "shop")
        yield made


def panels() -> Iterator[tuple[str, str]]:
    """Each query, as Grafana sends it for the node n1, with the place where it is."""
    for path in sorted((MONITORING / "dashboards").glob("*.json")):
        dashboard = json.loads(path.read_text())
        for variable in dashboard["templating"]["list"]:
            if found := re.fullmatch(r"label_values\((\w+), (\w+)\)", variable["query"]):
                yield f"{path.name}: {variable['name']}", f"count by ({found[2]}) ({found[1]})"
        for panel in dashboard["panels"]:
            for target in panel["targets"]:
                query = target["expr"].replace("$__rate_interval", "1m")
                yield (
                    f"{path.name}: {panel['title']}",
                    query.replace("$instance", f"10.99.0.1:{PORT}"),
                )


def rules() -> Iterator[tuple[str, str]]:
    """Each alert with a query that has a result before it fires."""
    for group in yaml.safe_load(ALERTS.read_text())["groups"]:
        for rule in group["rules"]:
            yield rule["alert"], COMPARISON.sub(r" \1 bool ", rule["expr"])


def has_data(samples: list[Any]) -> bool:
    return any(sample["value"][1] != "NaN" for sample in samples)


def test_each_panel_and_alert_finds_data(server: Prometheus) -> None:
    places = [*panels(), *rules(), *(("Weave Net", query) for query in WEAVE_NET)]
    empty = [""]

    def all_have_data() -> bool:
        answers = server.query([query for _, query in places])
        pairs = zip(places, answers, strict=True) if answers else ()
        empty[:] = [f"{place}: {query}" for (place, query), found in pairs if not has_data(found)]
        return bool(answers) and not empty

    wait_until(all_have_data, state=lambda: "\n".join(empty))


def test_page_has_each_metric_of_the_reference_and_no_other(lab: Lab) -> None:
    page = scrape(lab.node("n1"))

    served = set(re.findall(r"^# TYPE (weave\w+)", page, re.MULTILINE))
    sources = Path(__file__).parents[3].glob("services/*/src/**/metrics.py")
    described = {metric.name for path in sources for metric in declared_metrics(path)}
    # These exist only with domain names and egress addresses. The tests of those read them.
    unused = {each for each in described if re.match("weavenpc_names_|weave_router_egress_", each)}
    common = {"weave_service_up", "weave_service_failures", "weave_problems"}
    assert served == (described - unused) | common


def test_alert_names_the_service_that_has_stopped(lab: Lab, server: Prometheus) -> None:
    node = lab.node("n2")
    alert = {
        "alertname": "WeaveServiceDown",
        "instance": f"{node.address}:{PORT}",
        "job": "weave-net",
        "service": "router",
        "severity": "critical",
    }
    assert alert not in server.alerts()

    node.kill("router")

    wait_until(lambda: alert in server.alerts())
    node.start("router")
    wait_until(lambda: alert not in server.alerts())


def test_write_that_keeps_failing_is_in_the_status_and_an_alert(
    lab: Lab, server: Prometheus
) -> None:
    node = lab.node("n2")

    def reports() -> tuple[bool, bool]:
        alerts = {(each["alertname"], each.get("service")) for each in server.alerts()}
        status = node.exec(["weave", "status"]).stdout
        return "Problem: cni-shim: cannot remove" in status, (
            "WeaveServiceFails",
            "cni-shim",
        ) in alerts

    assert not any(reports())
    in_the_way = node.layout.run_dir / "cni" / "spool"

    in_the_way.touch(exist_ok=False)

    wait_until(lambda: all(reports()))
    in_the_way.unlink()
    wait_until(lambda: not any(reports()))


def test_alerts_name_missing_policies_and_their_gap(lab: Lab, server: Prometheus) -> None:
    node, remove = lab.node("n1"), ["nft", "delete table inet weave-npc"]

    node.exec(remove).check_returncode()
    wait_until(lambda: "WeaveEnforcementGap" in str(server.alerts()))

    node.kill("npc")
    node.exec(remove).check_returncode()
    wait_until(lambda: "WeavePoliciesMissing" in str(server.alerts()))
    node.start("npc")


def test_other_services_are_scraped_while_gossip_is_down(lab: Lab) -> None:
    node = lab.node("n2")
    node.kill("gossip")

    wait_until(lambda: answering(node) == SERVICES.keys() - {"gossip"})

    node.start("gossip")
    wait_until(lambda: answering(node) == SERVICES.keys())


def test_rules_are_valid() -> None:
    command = ["promtool", "check", "rules", str(ALERTS)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout + done.stderr


def test_only_a_relay_without_nat_raises_an_alert(tmp_path: Path) -> None:
    series = [
        {"series": f'weave_paths_relayed{{instance="{node}",reason="{why}"}}', "values": "2x20"}
        for node, why in (("n1", "nat"), ("n2", "fault"))
    ]
    summary = "2 paths from n2 take a relay, because their own tunnels fail."
    alert = {
        "exp_labels": {"instance": "n2", "reason": "fault", "severity": "warning"},
        "exp_annotations": {"summary": summary},
    }
    expected = [
        {"eval_time": time, "alertname": "WeavePathRelayed", "exp_alerts": alerts}
        for time, alerts in (("9m", []), ("11m", [alert]))
    ]
    test = {"interval": "1m", "input_series": series, "alert_rule_test": expected}
    path = tmp_path / "test.yaml"
    path.write_text(yaml.safe_dump({"rule_files": [str(ALERTS)], "tests": [test]}))

    command = ["promtool", "test", "rules", str(path)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout + done.stderr


def scrape(node: Node) -> str:
    """The page with all metrics. Empty while nothing serves it."""
    return node.exec(["curl", "-sSf", f"http://{node.address}:{PORT}/metrics"]).stdout


def answering(node: Node) -> set[str]:
    """The services whose metrics could be read."""
    return set(re.findall(r'^weave_service_up{service="([a-z-]+)"} 1$', scrape(node), re.MULTILINE))
