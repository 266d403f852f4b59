"""A real Prometheus that reads the metrics of a lab."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from weave_lab import Lab, Node

PORT = 6782
MONITORING = Path(__file__).parents[3] / "charts" / "weave-net" / "monitoring"
ALERTS = MONITORING / "alerts.yaml"
_CONFIG = """
global: {{scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 1s}}
rule_files: [alerts.yaml]
scrape_configs: [{{job_name: weave-net, static_configs: [{{targets: {targets}}}]}}]
"""
_ASK = """
import json, sys, urllib.request
for path in json.load(sys.stdin):
    page = urllib.request.urlopen("http://127.0.0.1:9090/api/v1/" + path, timeout=10)
    print(json.dumps(json.load(page)["data"]))
"""


class Prometheus:
    """Its API. The program runs in the network of a node."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def query(self, expressions: Sequence[str]) -> list[list[Any]]:
        """The samples of each expression, or nothing while Prometheus does not answer."""
        answers = self._ask([f"query?{urlencode({'query': each})}" for each in expressions])
        return [each["result"] for each in answers]

    def alerts(self) -> list[dict[str, str]]:
        """The labels of the alerts that fire."""
        return [
            alert["labels"]
            for answer in self._ask(["alerts"])
            for alert in answer["alerts"]
            if alert["state"] == "firing"
        ]

    def _ask(self, paths: Sequence[str]) -> list[Any]:
        done = self._node.exec([sys.executable, "-c", _ASK], stdin=json.dumps(paths))
        return (
            [json.loads(line) for line in done.stdout.splitlines()] if not done.returncode else []
        )


@contextmanager
def prometheus(lab: Lab, folder: Path) -> Iterator[Prometheus]:
    """Runs Prometheus with the alerts of the chart. They fire without their waiting time."""
    targets = [f"{node.address}:{PORT}" for node in lab.nodes()]
    (folder / "prometheus.yaml").write_text(_CONFIG.format(targets=json.dumps(targets)))
    (folder / "alerts.yaml").write_text(re.sub(r"\n +for: .*", "", ALERTS.read_text()))
    node = lab.node("n1")
    command = [
        *("nsenter", f"--net=/proc/{node.holder.pid}/ns/net", "--", "prometheus"),
        *("--config.file=prometheus.yaml", "--storage.tsdb.path=data", "--log.level=warn"),
        "--web.listen-address=127.0.0.1:9090",
    ]
    with subprocess.Popen(command, cwd=folder) as process:
        try:
            yield Prometheus(node)
        finally:
            process.kill()
