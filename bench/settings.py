"""TCP between nodes with each unencrypted setting of the chart, npc included."""

from __future__ import annotations

import contextlib
import json
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace

from bench import handmade, throughput
from bench.figures import Row
from bench.throughput import Way
from tests.lab.fast_path.test_fast_path import ON, fast_path
from tests.lab.kubernetes import cluster_with_npc, passes
from tests.lab.paths.test_paths import paths
from tests.waiting import wait_until

CHART = {
    "WEAVE_PASSWORD": "the secret of a benchmark, and no other",
    "WEAVE_ENCRYPTION": "off",
    "WEAVE_RESERVE_MTU": "false",
}
SERVICE = "10.96.0.10"
DIRECT = {"WEAVE_DIRECT": "1"}
# The speed of a virtual core changes within a second. Many short pairs give a steadier median.
SHORTER = 8
SETTINGS = {
    "default values": {"WEAVE_RESERVE_MTU": "true"},
    "`fastPath`": ON,
    "`direct`": DIRECT,
    "`direct` and `fastPath`": DIRECT | ON,
}


def rows(rounds: int, tell: Callable[[str], None]) -> list[Row]:
    """Compares each setting with the same path made by hand, and with the bare underlay."""
    found = []
    rounds *= SHORTER
    for name, variables in SETTINGS.items():
        tell(name)
        by_hand = handmade.routes if "WEAVE_DIRECT" in variables else handmade.vxlan
        with (
            between_pods(variables) as (ours, mtu),
            by_hand(mtu) as same,
            handmade.underlay(mtu) as bare,
        ):
            found += throughput.compare(f"TCP with {name}", ours, same, rounds, tell)
            (limit,) = throughput.compare(f"TCP with {name}", ours, bare, rounds, tell)
            found.append(replace(limit, floor=None))
    return found


def add_service(node: Sequence[str], pod: str) -> None:
    """Leads `SERVICE` to the address of a pod, as kube-proxy does. `node` enters the client's."""
    rule = f"-t nat -A PREROUTING -d {SERVICE} -p tcp -j DNAT --to-destination {pod}"
    subprocess.run([*node, "iptables", *rule.split()], check=True)


@contextlib.contextmanager
def between_pods(variables: Mapping[str, str]) -> Iterator[tuple[Way, int]]:
    """A connection that a policy allows, and the MTU of its pods."""
    kind = "direct" if "WEAVE_DIRECT" in variables else "vxlan"
    with cluster_with_npc("bench-set", 2, {**CHART, **variables}) as cluster:
        nodes = cluster.lab.nodes()
        client, server = cluster.add_pod("n1", "web", "web"), cluster.add_pod("n2", "db", "db")
        handmade.make_bare(cluster.lab.layout.wire_netns)
        wait_until(
            lambda: [path["Kind"] for n in nodes for path in paths(n).values()] == [kind] * 2
        )
        wait_until(lambda: passes(client, server))
        if "WEAVE_FAST_PATH" in variables:
            wait_until(lambda: not any(fast_path(node)["Reason"] for node in nodes))
        (link,) = json.loads(client.exec(["ip", "-json", "link", "show", "eth0"]).stdout)
        way = Way("weave-net", server.enter(), client.enter(), server.address)
        add_service(nodes[0].enter(), server.address)
        yield replace(way, burst=way.burst // SHORTER), link["mtu"]
