"""Pods that both sources know, and datagrams that show a gap while npc changes its source."""

import contextlib
import re
import sys
from concurrent.futures import ThreadPoolExecutor

from tests.lab.kubernetes import PODS, pod_object
from tests.waiting import wait_until

# Each datagram has a socket of its own, so the policy judges each. It counts until a file exists.
CALLER = """
import os, socket, sys, time
address, stop = sys.argv[1:]
sent = answered = 0
while not os.path.exists(stop):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as one:
        one.settimeout(0.01 if os.environ.get("FORBIDDEN") else 3)
        one.sendto(b"?", (address, 7))
        sent += 1
        try:
            answered += bool(one.recv(1))
        except TimeoutError:
            pass
    time.sleep(0.01)
print(sent, answered)
"""
ECHO = """
import os, socket, sys
one, got = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM), set()
one.bind(("::", 7))
one.settimeout(0.2)
open(sys.argv[1] + ".listens", "w").close()
while not os.path.exists(sys.argv[1]):
    try:
        data, sender = one.recvfrom(1)
    except TimeoutError:
        continue
    got.add(sender[0].removeprefix("::ffff:"))
    one.sendto(data, sender)
print(*got)
"""


def add_pod(cluster, node, name, app):
    """With its address in the status, as a kubelet reports it."""
    pod = cluster.add_pod(node, name, app)
    relabel(cluster, pod, app)
    return pod


def relabel(cluster, pod, app):
    status = {"status": {"podIPs": [{"ip": pod.address}]}}
    cluster.request("PUT", f"{PODS}/{pod.name}", pod_object(pod.node.name, pod.name, app) | status)


def source_of(node):
    found = re.search(r"PodSource: (.*)", node.exec(["weave", "status"]).stdout)
    return found[1] if found else ""


@contextlib.contextmanager
def traffic(database, allowed, forbidden, folder):
    """Asserts at its end that no allowed datagram was lost, and no forbidden one arrived."""
    stop, end = folder / "stop", folder / "end"
    with ThreadPoolExecutor(len(allowed) + 2) as pool:

        def run(pod, *command):
            return pool.submit(pod.exec, command, timeout_s=400)

        echo = run(database, sys.executable, "-c", ECHO, str(end))
        call = sys.executable, "-c", CALLER, database.address, str(stop)
        calls = []
        try:
            wait_until((folder / "end.listens").exists)
            calls = [run(pod, *call) for pod in allowed]
            calls.append(run(forbidden, "env", "FORBIDDEN=1", *call))
            yield
        finally:
            stop.touch()
            counts = [tuple(map(int, each.result().stdout.split())) for each in calls]
            end.touch()
    print(counts)
    assert all(sent > 100 for sent, _ in counts)
    assert [sent - answered for sent, answered in counts[:-1]] == [0] * len(allowed)
    assert set(echo.result().stdout.split()) == {pod.address for pod in allowed}
