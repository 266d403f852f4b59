"""Two nodes with a policy and encryption, in both families. `run` starts this on arm64."""

import ctypes
import platform
import subprocess
from pathlib import Path

from tests.lab.kubernetes import cluster_with_npc
from tests.waiting import wait_until

OWN = Path("/usr/libexec/weave")
VARIABLES = {
    "IPALLOC_RANGE": "10.32.0.0/12,fd00:32::/48",
    "WEAVE_PASSWORD": "the secret of the smoke test",
}


def answers(source, target):
    ping = ["ping", "-n", "-c1", "-W2"]
    return [source.exec([*ping, each]).returncode == 0 for each in target.addresses]


def main():
    assert platform.machine() == "aarch64"
    for library in ("sleeve.so", "copier.so"):
        ctypes.CDLL(str(OWN / library))
    for plugin in ("portmap", "loopback"):
        subprocess.run([OWN / "plugins" / plugin], check=True, capture_output=True)

    with cluster_with_npc("arm64", 2, VARIABLES) as cluster:
        web, stranger = cluster.add_pod("n1", "web", "web"), cluster.add_pod("n1", "other", "other")
        db = cluster.add_pod("n2", "db", "db")

        wait_until(lambda: answers(web, db) == [True, True])
        assert answers(stranger, db) == [False, False]
        cluster.relabel(stranger, "web")
        wait_until(lambda: answers(stranger, db) == [True, True])
        connections = db.node.exec(["weave", "status", "connections"]).stdout
        assert "encrypted   wireguard" in connections
        print(f"{platform.machine()}, Linux {platform.release()}: policies hold\n{connections}")


if __name__ == "__main__":
    main()
