"""The fast path of known connections on the nodes of a cluster."""

from __future__ import annotations

import time

from tests.k8s import proxy
from tests.k8s.agents import report
from tests.k8s.cluster import Cluster, wait
from tests.k8s.traffic import PORT
from tests.k8s.workload import Object, inside, running
from weave_router.features.fast_path.feature import PAUSE_S

# Some versions and modes of kube-proxy have this rule.
_STRICT = (
    "table inet strict { chain c { type filter hook forward priority 0; ct state invalid drop; }; }"
)
# kube-proxy chooses a pod for each one, so some go to other nodes.
_DOWNLOADS = 6
# A download has at least 256 packets of 64 KiB.
_PACKETS = 100 * _DOWNLOADS


def is_on(cluster: Cluster) -> bool:
    """On all nodes, as the routers say."""
    return not any(each["Reason"] for each in _reports(cluster))


def download_through_service(cluster: Cluster, name: str, mode: str) -> None:
    """Fails unless large pages of a deployment arrive unchanged, and on the fast path.

    kube-proxy runs in this mode, and the nodes drop packets that connection tracking calls invalid.
    """
    client = running(cluster, name)[0]
    cluster.kubectl("expose", "deployment", name, f"--port={PORT}")
    address = cluster.get("service", name)["spec"]["clusterIP"]
    try:
        for node in cluster.nodes:
            node.exec("nft", _STRICT)
        proxy.start(cluster, mode)
        wait("the Service answers", lambda: not inside(cluster, client, "fetch", address))
        # A router answers with the counters that it read after the question before.
        _delivered(cluster)
        time.sleep(2 * PAUSE_S)
        before = _delivered(cluster)

        def are_counted() -> bool:
            # A download can end before the routers have admitted its connection.
            assert inside(cluster, client, "download", *[address] * _DOWNLOADS) == ""
            return _delivered(cluster) > before + _PACKETS

        wait("the routers count the packets", are_counted)
    finally:
        proxy.stop(cluster)
        cluster.kubectl("delete", "service", name)
        for node in cluster.nodes:
            node.exec("nft", "delete table inet strict", check=False)


def _delivered(cluster: Cluster) -> int:
    return sum(int(each["Received"]) + int(each["Local"]) for each in _reports(cluster))


def _reports(cluster: Cluster) -> list[Object]:
    return [report(cluster, node)["Router"]["DataPath"]["FastPath"] for node in cluster.nodes]
