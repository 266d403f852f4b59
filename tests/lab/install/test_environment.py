"""One environment for all services of a node, with the variables of Weave Net."""

from __future__ import annotations

import sys

import pytest

from weave_lab import Lab, LabSpec

pytestmark = pytest.mark.lab

ENVIRONMENT = {
    "WEAVE_HTTP_ADDR": "127.0.0.1:6784",
    "WEAVE_METRICS_ADDR": "0.0.0.0:6782",
    "HAIRPIN_MODE": "true",
    "WEAVE_NO_FASTDP": "1",
}
SCRAPE = (
    "import urllib.request as r; print(r.urlopen('http://10.99.0.1:6782/metrics').read().decode())"
)


def test_node_accepts_variables_of_weave_net_and_serves_all_metrics_on_one_port() -> None:
    spec = LabSpec(name="t-env", nodes=1, environment=ENVIRONMENT)
    with Lab.up(spec) as lab:
        n1 = lab.node("n1")
        metrics = n1.exec([sys.executable, "-c", SCRAPE]).stdout
        log = n1.log("gossip")

    for name in ("weave_ips", "weave_gossip_peers", "weave_router_ready", "weave_connections"):
        assert f"\n# TYPE {name} " in metrics
    assert metrics.count("\n# TYPE process_start_time_seconds ") == 1
    assert log.count("HAIRPIN_MODE, WEAVE_NO_FASTDP: no effect here") == 1
