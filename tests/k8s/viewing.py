"""`kubectl weave` for a user with only the chart's read-only role."""

import contextlib

from tests.k8s.agents import agents
from tests.k8s.cluster import wait
from tests.k8s.plugin import SYSTEM, interrupt, plugin, read_until, started
from tests.k8s.traffic import PORT
from tests.k8s.workload import across, address, failures, is_ready

VALUES = {"web": {"enabled": True, "viewer": True}}
_USER = "--as=vera"


@contextlib.contextmanager
def bound_role(cluster):
    """As docs/kubectl.md binds it."""
    words = "clusterrolebinding", "vera"
    cluster.kubectl("create", *words, "--clusterrole=weave-net-viewer", "--user=vera")
    try:
        viewers = "pods", *SYSTEM, "-l", "app=weave-net-viewer"
        wait(
            "the viewers run", lambda: sum(map(is_ready, cluster.get(*viewers)["items"])) == 2, 120
        )
        # The kubelet copies the certificates once a minute, and whenever its pod changes.
        cluster.kubectl(
            "annotate", "pods", *SYSTEM, "-l", "name=weave-net", "example.com/changed=yes"
        )
        yield
    finally:
        cluster.kubectl("delete", *words)


def check_questions(cluster, pods):
    source, target = across(pods)
    names = [f"default/{pod['metadata']['name']}" for pod in (source, target)]
    wait("all nodes answer", lambda: plugin(cluster, "status", _USER)[1].count(" 2/2 ") == 3, 120)

    for ends in (names, [address(source), address(target)]):
        status, text = plugin(cluster, "why", *ends, str(PORT), _USER)
        assert (status, "the connection works" in text) == (0, True)
    status, text = plugin(cluster, "policy", "explain", *names, str(PORT), _USER)
    assert (status, "allowed" in text) == (0, True)
    with started(cluster, "flows", "-f", _USER) as flows:
        # The probes of the kubelet show that the node is followed.
        read_until(flows, f"{source['spec']['nodeName']} .* {names[0]}")
        assert failures(cluster, [source], [target], "fetch") == []
        read_until(flows, f"{names[0]}.* {names[1]}")
        interrupt(flows)


def check_limits(cluster):
    def may(verb, name, subresource):
        words = "auth", "can-i", verb, name, f"--subresource={subresource}", *SYSTEM, _USER
        return cluster.kubectl(*words, check=False).strip()

    agent = f"pods/{agents(cluster)[0]['metadata']['name']}"
    viewer = "pods/weave-net-viewer-0"
    assert may("create", viewer, "portforward") == "yes"
    for pod, part in ((agent, "exec"), (agent, "portforward"), (agent, "log"), (viewer, "exec")):
        assert [may(verb, pod, part) for verb in ("get", "create")] == ["no", "no"]
    status, text = plugin(cluster, "policy", "verify", _USER)
    assert (status, "the viewer only reads" in text) == (2, True)
