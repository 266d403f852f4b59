"""Reloads of a node's firewall leave no forbidden connection alive, beside a real kube-proxy."""

import json
import re
import subprocess

import pytest

from tests.k8s import figures, proxy
from tests.k8s.cluster import run, wait
from tests.k8s.suite.policies import SPEC, put_policy
from tests.k8s.workload import address, beside, deploy, failures, node_of, remove, running

FLUSHES = 20
SAVED = ("ip wk", "ip kube-proxy", "inet weave", "inet weave-npc")


@pytest.fixture
def pods(cluster):
    """A database, its client, and a stranger."""
    deploy(cluster, "db", 1)
    deploy(cluster, "other", 2)
    proxy.start(cluster, "nftables")
    [db], (client, stranger) = running(cluster, "db"), running(cluster, "other")
    cluster.kubectl("label", "pod", client["metadata"]["name"], "role=client")
    yield db, client, stranger
    proxy.stop(cluster)
    cluster.kubectl("delete", "--ignore-not-found", "networkpolicy", "db")
    remove(cluster, "db", "other")


@pytest.fixture
def saved(cluster, pods):
    """The tables of the database's node without a policy. The node gets its rules back."""
    node = node_of(cluster, pods[0])
    tables = "\n".join(node.exec("nft", f"list table {table}") for table in SAVED)
    others = {tool: node.exec(f"{tool}-save") for tool in ("iptables", "ip6tables")}
    yield tables
    flush(node, tables)
    for tool, rules in others.items():
        lines = (f"{line}\n" for line in rules.splitlines() if "weave-net" not in line)
        run(*node.enter(), f"{tool}-restore", stdin="".join(lines))


def flush(node, then):
    run(*node.enter(), "nft", "-f", "-", stdin=f"flush ruleset\n{then}\n")


def gaps_s(cluster):
    events = cluster.get("events", "--field-selector=reason=WeavePolicyGap")["items"]
    return [float(re.search(r"([\d.]+) s", each["message"])[1]) for each in events]


def test_flushes_leave_no_forbidden_connection_alive(cluster, pods, saved):
    db, client, stranger = pods
    node, inside = node_of(cluster, db), beside(cluster, stranger)
    put_policy(cluster, SPEC)
    wait("the policy applies", lambda: run(*inside, "connect", address(db)))
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}

    with subprocess.Popen([*inside, "hold", address(db)], **pipes) as holding:
        assert holding.stdout.readline() == "trying\n"
        for number in range(FLUSHES):
            # Each second one loads saved rules, which also bring back the way to the API server.
            flush(node, saved if number % 2 else "")
            wait("the client connects", lambda: not failures(cluster, [client], [db], "connect"))
        wait("each gap has its Event", lambda: len(gaps_s(cluster)) >= FLUSHES)
        held = json.loads(holding.communicate()[0])

    assert held["alive"] == 0
    assert "WeavePolicyGap" in cluster.kubectl("describe", "node", node.name)
    shown = f"{max(gaps_s(cluster)) * 1000:.0f} ms; {held['won']} forbidden connections began"
    figures.note(f"longest gap of {FLUSHES} flushes", shown)
