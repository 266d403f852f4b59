"""`weave flows` shows real connections: allowed, blocked, and through a Service."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from tests.lab.faults.scene import Scene, Stage, lab_with_npc
from weave_lab import Lab, LabSpec

pytestmark = pytest.mark.lab

SERVICE, SERVICE_PORT = "10.96.0.10", 80
BLOCKED_PORT = 9000
CONNECT = f"""
for ((port = {BLOCKED_PORT}; ; port++)); do
  for place in "$1/$2" {SERVICE}/{SERVICE_PORT} "$1/$port"; do
    timeout 0.2 bash -c "exec 3<>/dev/tcp/$place"
  done
done
"""


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    spec = LabSpec(name="t-flows", nodes=1, host="kubernetes", environment={"EXPECT_NPC": "true"})
    with lab_with_npc(spec) as made:
        yield made


@pytest.fixture
def scene(lab: Lab) -> Iterator[Scene]:
    """The pod `web-1` connects to `db-1` again and again: directly, through a Service, and to
    ports that a policy blocks."""
    with Stage(lab).scene("n1") as made:
        target = made.target.address
        translate = f"ip daddr {SERVICE} tcp dport {SERVICE_PORT} dnat to {target}:{made.port}"
        chain = f"chain services {{ type nat hook prerouting priority -100; {translate}; }}"
        made.run(
            made.near, f"nft 'table ip proxy {{ {chain}; }}'", undo="nft delete table ip proxy"
        )
        metadata = {"namespace": "default", "name": "database"}
        spec = {"clusterIPs": [SERVICE], "ports": [{"port": SERVICE_PORT}]}
        service = {"metadata": metadata, "spec": spec}
        made.request("POST", "/api/v1/namespaces/default/services", service)
        ports = [{"protocol": "TCP", "port": made.port}]
        made.apply_policy(
            {"podSelector": {"matchLabels": {"app": "db"}}, "ingress": [{"ports": ports}]}
        )
        client = made.source.spawn(["bash", "-c", CONNECT, "connect", target, str(made.port)])
        try:
            yield made
        finally:
            client.kill()
            client.communicate()


def test_new_connections_are_followed_with_service_and_policy(lab: Lab, scene: Scene) -> None:
    found: dict[tuple[str, bool], dict[str, Any]] = {}
    node = lab.node("n1")
    command = ["timeout", "30", "weave", "flows", "--follow", "--pod", "default/db-1", "-o", "json"]
    with subprocess.Popen(
        [*node.enter(), *command], env=node.environment(), stdout=subprocess.PIPE, text=True
    ) as following:
        assert following.stdout is not None
        for line in following.stdout:
            flow = json.loads(line)
            found[flow["state"], bool(flow["service"])] = flow
            if len(found) == 3:
                following.terminate()

    direct, through, blocked = found["new", False], found["new", True], found["blocked", False]
    for flow in (direct, through, blocked):
        assert flow["source"]["name"] == "default/web-1"
        assert flow["destination"]["name"] == "default/db-1"
        assert flow["direction"] == "local"
    assert direct["destination"]["port"] == through["destination"]["port"] == scene.port
    service = [through["service"][key] for key in ("name", "address", "port")]
    assert service == ["default/database", SERVICE, SERVICE_PORT]
    assert direct["reasons"] == ["ingress allowed by rule 1 of NetworkPolicy default/a-policy"]
    assert blocked["destination"]["port"] >= BLOCKED_PORT
    assert blocked["reasons"][0].startswith("ingress denied: NetworkPolicy default/a-policy")
