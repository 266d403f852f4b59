"""While the router is down, the debug container of docs/why.md names a foreign firewall rule."""

import re

from tests.k8s.agents import agents
from tests.k8s.cluster import ROOT, wait
from tests.k8s.suite.crash_loops import kill_again_and_again
from tests.k8s.suite.policies import output_of
from tests.k8s.traffic import PORT
from tests.k8s.workload import is_ready, node_of

BAN = f"""
add table inet company
add chain inet company bans {{ type filter hook forward priority 0; }}
add rule inet company bans tcp dport {PORT} drop
"""


def test_debug_container_names_the_rule_without_a_router(cluster, impatient, tmp_path):
    node = node_of(cluster, impatient[0])
    [agent] = (each for each in agents(cluster) if node_of(cluster, each) == node)
    ends = " ".join(f"default/{pod['metadata']['name']}" for pod in impatient[:2])
    command = re.findall(r"```sh\n(.*?)```", (ROOT / "docs/why.md").read_text(), re.DOTALL)[-1]
    command = command.replace("POD", agent["metadata"]["name"])
    command = command.replace("IMAGE", agent["spec"]["containers"][0]["image"])
    command = command.replace("shop/web shop/db 5432", f"{ends} {PORT}")
    kill_again_and_again(cluster, "weave_router")
    wait("no agent is ready", lambda: not any(map(is_ready, agents(cluster))))
    node.exec("nft", BAN)

    said = output_of(cluster, f"cd {tmp_path}; {command}")
    node.exec("nft", "delete table inet company")

    assert "company" in said.partition("The connection fails: ")[2], said
