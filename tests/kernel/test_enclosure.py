"""Clients of a test cluster reach no other machine, also after the cluster has gone."""

import sys

import pytest

from tests.k8s.cluster import HOST, ROOT
from tests.kernel.namespaces import join, netns

pytestmark = pytest.mark.kernel

CALL = f"""
import errno, socket
print(errno.errorcode[socket.socket().connect_ex(({HOST!r}, 6443))])
"""
CLIENT = "from tests.k8s.cluster import Cluster; Cluster()"
# Without the names of this machine's namespaces, among which a cluster may have one.
HIDDEN = ("unshare", "--mount", "sh", "-ec", 'mount -t tmpfs none /run/netns; cd "$0"; "$@" 2>&1')


@pytest.fixture
def python():
    """Runs Python on a host whose network has a stranger at the address of the control plane."""
    with netns("host") as host, netns("stranger") as stranger:
        join(host, stranger, "uplink", "eth0")
        host.run("ip", "addr", "add", "10.98.0.200/24", "dev", "uplink")
        stranger.run("ip", "addr", "add", f"{HOST}/24", "dev", "eth0")
        yield lambda *words: host.run(*HIDDEN, str(ROOT), sys.executable, *words, check=False)


def test_call_reaches_the_stranger_only_from_outside(python):
    assert python("-c", CALL) == "ECONNREFUSED\n"
    assert python("-m", "tests.k8s.enclosure", sys.executable, "-c", CALL) == "ENETUNREACH\n"


def test_cluster_refuses_a_client_outside(python):
    assert "could leave this machine through uplink" in python("-c", CLIENT)
    assert python("-m", "tests.k8s.enclosure", sys.executable, "-c", CLIENT) == ""
