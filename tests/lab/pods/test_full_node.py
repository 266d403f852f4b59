"""A node with more pods than `select` and the usual limit of open files allow."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.descriptors import file_limit, high_descriptors
from tests.lab.encryption import encrypted_lab
from tests.lab.encryption.encrypted_lab import until
from tests.lab.kubernetes import FROM_WEB, Cluster, cluster_with_npc, passes
from weave_lab import Lab, LabSpec, Node, Pod
from weave_lab.groups import GroupSocket
from weave_lab.services import NPC, SERVICES

pytestmark = pytest.mark.lab

PODS = 1100
PROGRAMS = Path(__file__).parents[3] / "services/router/bpf/build/flow_cache.o"
SETTINGS = {
    "flow-cache": {"WEAVE_FAST_PATH": "auto", "WEAVE_PROGRAMS": str(PROGRAMS)},
    "sleeve": {"WEAVE_PASSWORD": "a long secret of a full node", **encrypted_lab.WITH_SLEEVE},
}


def test_services_work_with_high_descriptors() -> None:
    """Not the router: libnftables needs low ones at its start. See `test_probe_pods`."""
    with cluster_with_npc("t-high", 1, {}) as cluster, high_descriptors():
        node = cluster.lab.node("n1")
        for name in ("gossip", "ipam", "npc", "cni-shim"):
            node.kill(name)
            node.start(name)
        node.wait_ready()

        web, db = (cluster.add_pod("n1", name, name) for name in ("web", "db"))

        until(lambda: not passes(web, db))
        assert len(list(Path(f"/proc/{node.service_process('npc').pid}/fd").iterdir())) > 1024
        assert_no_failure(node)


def test_pod_may_send_to_many_pods_at_once_with_encryption() -> None:
    with encrypted_lab.encrypted_lab("t-many", "a long secret of two nodes") as lab:
        encrypted_lab.wait(lab, encrypted_lab.is_encrypted)
        near, far = (node.pod("a") for node in lab.nodes())
        until(lambda: not passes(near, far))
        block = far.address.rpartition(".")[0]

        sent = near.exec(
            ["bash", "-ec", f"for n in {{9..250}}; do echo >/dev/udp/{block}.$n/9; done"]
        )

        assert sent.returncode == 0, sent.stderr
        assert "packets 0 " in near.node.exec(["nft", "list counter inet weave neighbours"]).stdout


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("setting", SETTINGS)
def test_full_node_works_also_after_a_restart_of_each_service(setting: str) -> None:
    environment = {"EXPECT_NPC": "true", "WEAVE_POD_SOURCE": "mesh", **SETTINGS[setting]}
    ranges = "10.32.0.0/12,fd00:32::/64"
    spec = LabSpec(f"t-full-{setting[0]}", 2, ranges, environment, host="kubernetes")
    # The soft limit of systemd and containerd 2.
    with file_limit(1024), Lab.create(spec) as lab, ExitStack() as stack:
        cluster, node = Cluster(lab), lab.node("n1")
        cluster.request("POST", "/api/v1/namespaces", {"metadata": {"name": "default"}})
        cluster.put_policy("only-web", FROM_WEB)
        cluster.put_policy("all", {**FROM_WEB, "podSelector": {}})
        for each in lab.nodes():
            each.launch(NPC.name)
            if setting == "sleeve":
                stack.enter_context(encrypted_lab.sleeve(each))
        lab.start()
        far, stranger = cluster.add_pod("n2", "far", "web"), cluster.add_pod("n2", "odd", "odd")

        pods = [cluster.add_pod("n1", f"p{number}", "web") for number in range(PODS)]

        for service in (*SERVICES, NPC):
            node.kill(service.name)
            node.start(service.name)
            node.wait_ready()
            node.delete_pod(pods.pop(0).name)
            pods.append(cluster.add_pod("n1", f"after-{service.name}", "web"))
            until(lambda: not passes(pods[-1], far))
            assert not passes(stranger, pods[-1])
            for group in ("239.1.1.1", "ff15::1"):
                with GroupSocket(far, group) as sender, GroupSocket(pods[-1], group) as member:
                    member.subscribe()
                    sender.reach([member])
        assert len({address for pod in pods for address in pod.addresses}) == 2 * PODS
        until(lambda: first_silent(far, pods))
        # Permanent entries do not count for `gc_thresh3`, which is 1,024 by default.
        # `ip` hides those for groups, which the kernel removes when it needs room.
        entries = node.exec(["ip", "neighbour", "show"]).stdout.splitlines()
        assert len([each for each in entries if "PERMANENT" not in each]) < 128 < len(entries)
        encrypted_lab.wait(lab, lambda status: status.ready and not status.problems)
        if setting == "sleeve":
            encrypted_lab.wait(lab, encrypted_lab.is_encrypted)
        else:
            encrypted_lab.wait(lab, lambda s: not (s.fast_path.reason or s.fast_path.left_alone))
        # While the kernel removes so many namespaces at once, other tests cannot create one.
        for pod in pods:
            node.delete_pod(pod.name)
        assert_no_failure(node)


def first_silent(source: Pod, targets: Sequence[Pod]) -> str:
    script = "for a; do ping -nc1 -W2 $a >/dev/null || { echo $a; break; }; done"
    addresses = [address for pod in targets for address in pod.addresses]
    done = source.exec(["sh", "-c", script, "-", *addresses], timeout_s=300)
    return done.stdout + done.stderr


def assert_no_failure(node: Node) -> None:
    for service in (*SERVICES, NPC):
        assert node.service_process(service.name), node.log(service.name)[-2000:]
        for words in ("Traceback", "Too many open files", "to be published"):
            assert words not in node.log(service.name)
