"""The copier beside other users of libnftables and of its port. Each case has its own process."""

from __future__ import annotations

import subprocess
import sys

import pytest

pytestmark = pytest.mark.kernel

_SETUP = """
import os, socket, threading
from pathlib import Path
from services.router.tests.test_groups import MANY, OWN, P, PEERS, RING, Nftables, groups
from weave_router.features.multicast import copier

os.system("ip link set lo up; for i in $(seq 15); do ip link add type veth; done")
nft = Nftables()

def arrange(count, *before):
    told = {PEERS[n]: groups.Document(P(f"10.32.{n}.1"), MANY[:count]) for n in range(1, 8)}
    plan = groups.plan(PEERS[0], OWN, [], told, RING)
    copier.arrange(nft, plan, Path("/proc/sys"), *before)
    return plan
"""


def output(program: str) -> str:
    command = ["unshare", "--net", sys.executable, "-u", "-c", _SETUP + program]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def test_two_threads_can_use_libnftables() -> None:
    program = """
def work():
    own = Nftables()
    for _ in range(50):
        own.run("ip x", "table ip x { chain c { " + "iif 999; " * 5 + "}; }")

threads = [threading.Thread(target=work) for _ in range(4)]
[thread.start() for thread in threads]
[thread.join() for thread in threads]
print("survived")
"""
    assert output(program) == "survived\n"


def test_program_of_the_host_keeps_the_port() -> None:
    program = """
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("127.0.0.1", 6787))
server.settimeout(10)
try:
    arrange(1)
except OSError as error:
    server.sendto(str(error).encode(), server.getsockname())
print(server.recv(200))
"""
    assert "UDP 6787" in output(program)


def test_join_leaves_the_rules_of_other_groups() -> None:
    program = """
show = "nft --handle list chain ip weave-groups g_ef000000; echo ==="
before = arrange(1)
os.system(show)
arrange(2, before)
os.system(show)
"""
    before, after, _ = output(program).split("===\n")

    assert "dup to" in before
    assert after == before
