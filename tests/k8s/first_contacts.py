"""What the suites for first contacts ask of a real cluster."""

import re

from tests.k8s.agents import agents
from tests.k8s.cluster import ClusterError, wait
from tests.k8s.plugin import SYSTEM

# Counters and the lifetimes of addresses change by themselves.
_HOST = """
ip -br link | cut -d' ' -f1; ip route show table all; ip rule; ip -6 rule
nft --stateless list ruleset 2>/dev/null | sed 's/counter packets [0-9]* bytes [0-9]*//'
find /etc/cni/net.d /opt/cni/bin /var/lib/rancher
"""


def marks(node):
    """All that weave-net could write to a Node object."""
    metadata = node["metadata"]
    conditions = [(c["type"], c["status"], c["reason"]) for c in node["status"]["conditions"]]
    return metadata["labels"], metadata["annotations"], node["spec"], conditions


def snapshot(cluster):
    """Links, routes, rules, CNI files and Nodes."""
    # The veth of a new pod gets its local route only after duplicate address detection.
    tentative = "ip", "-6", "address", "show", "tentative", "up"
    wait("IPv6 addresses are settled", lambda: not any(n.exec(*tentative) for n in cluster.nodes))
    hosts = {
        f"{node.name}: {line}"
        for node in cluster.nodes
        for line in node.exec("sh", "-c", _HOST, check=False).splitlines()
    }
    return hosts | {str(marks(node)) for node in cluster.get("nodes")["items"]}


def wait_until_logs_say(cluster, pattern):
    """The default container of each agent."""

    def logs():
        names = (pod["metadata"]["name"] for pod in agents(cluster))
        return [cluster.kubectl("logs", *SYSTEM, name, check=False) for name in names]

    def is_said():
        return sum(bool(re.search(pattern, each)) for each in logs()) == len(cluster.nodes)

    try:
        wait(f"each agent logs {pattern}", is_said, 60)
    except ClusterError:
        print(*logs(), cluster.kubectl("get", "pods", *SYSTEM, "--output=wide"), sep="\n")
        raise


def restarts(cluster):
    return sum(c["restartCount"] for p in agents(cluster) for c in p["status"]["containerStatuses"])


def crash_router(cluster, node):
    """Another program takes its port, so that it exits at each start."""
    holder = (
        "import socket, subprocess, time\n"
        "subprocess.run(['pkill', '-9', '-f', '^python3 -m weave_router'])\n"
        "while True:\n"
        "    try: port = socket.create_server(('127.0.0.1', 6784)); time.sleep(600)\n"
        "    except OSError: time.sleep(0.01)\n"
    )
    cluster.start_program(node, "port-holder", "/usr/bin/python3", "-c", holder, "port-holder")

    def has_crashed():
        (pod,) = (each for each in agents(cluster) if each["spec"]["nodeName"] == node.name)
        (router,) = (c for c in pod["status"]["containerStatuses"] if c["name"] == "router")
        ends = (router[key].get("terminated", {}) for key in ("state", "lastState"))
        return any(each.get("exitCode") == 1 for each in ends)

    wait(f"the router of {node.name} crashes", has_crashed)


def free_router_port(node):
    # The process ids are those of the node's namespace, so no other process is found.
    node.exec("pkill", "-f", "port-holder$", check=False)
