"""Runs the suites against a cluster with weave-net, kube-proxy and the image of the suites."""

from __future__ import annotations

import os
import socket
import subprocess
from dataclasses import dataclass
from pathlib import Path

from tests.k8s.cluster import Cluster
from tests.k8s.conformance import programs
from tests.k8s.conformance.results import Result, Verdict, read_ginkgo_report, read_go_test
from tests.k8s.definitions import wait_until_served

# Changed policies, namespaces and pods, and exceptions of address blocks.
_QUICK_NETPOL = "updated|except clause|stacked policies"
_QUICK_CLUSTER_POLICY = "Integration"
# Changes of policies, pods and namespaces.
_QUICK_CYCLONUS = "action"
_CLUSTER_POLICY_API = "sigs.k8s.io/network-policy-api"
_CLUSTER_POLICY_DEFINITION = (
    "config/crd/experimental/policy.networking.k8s.io_clusternetworkpolicies.yaml"
)
_LIMIT_S = 5400
# The default of cyclonus. A killed npc is back by then.
_SETTLE_WITH_KILLS_S = 5


@dataclass(frozen=True)
class Mode:
    """How a suite runs. `quick`: only a sample of the cases. `with_kills`: npc is killed.

    `first_case`: cyclonus leaves out the cases before this number.
    """

    quick: bool = False
    with_kills: bool = False
    first_case: int = 1


def netpol(cluster: Cluster, folder: Path, mode: Mode) -> Result:
    """`[sig-network] Netpol` of Kubernetes."""
    report = folder / "netpol.xml"
    command = [
        str(programs.find("netpol.test")),
        "--provider=skeleton",
        "--ginkgo.no-color",
        f"--ginkgo.junit-report={report}",
        f"--ginkgo.timeout={_LIMIT_S}s",
        "-test.timeout=0",
    ]
    if mode.quick:
        command.append(f"--ginkgo.focus={_QUICK_NETPOL}")
    if not kernel_has_sctp():
        command.append("--ginkgo.skip=SCTPConnectivity")
    result = Result("Kubernetes e2e, Netpol", programs.version("k8s.io/kubernetes"))
    report.unlink(missing_ok=True)
    status = _run(cluster, command, folder / "netpol.log")
    if report.is_file():
        result.cases = read_ginkgo_report(report)
    result.end(status, {Verdict.FAILED})
    return result


def cluster_policy(cluster: Cluster, folder: Path, mode: Mode) -> Result:
    """network-policy-api with all features of ClusterNetworkPolicy."""
    log = folder / "cluster-policy.log"
    command = [
        str(programs.find("clusterpolicy.test")),
        "--all-features",
        f"-test.run=^TestConformance$/{_QUICK_CLUSTER_POLICY if mode.quick else ''}",
        "-test.v",
        "-test.timeout=0",
    ]
    result = Result("network-policy-api", programs.version(_CLUSTER_POLICY_API))
    status = _run(cluster, command, log)
    result.cases = read_go_test(log.read_text().splitlines())
    # For the suite a case without SCTP has failed, too.
    result.end(status, {Verdict.FAILED, Verdict.NOT_RUN})
    return result


def cyclonus(cluster: Cluster, folder: Path, mode: Mode) -> Result:
    """All cases of cyclonus, with connections over TCP and UDP."""
    log = folder / "cyclonus.log"
    command = [
        str(programs.find("cyclonus")),
        f"-include={_QUICK_CYCLONUS if mode.quick else ''}",
        f"-first={mode.first_case}",
    ]
    if mode.with_kills:
        command.append(f"-settle={_SETTLE_WITH_KILLS_S}")
    result = Result("cyclonus", programs.version("github.com/mattfenwick/cyclonus"))
    status = _run(cluster, command, log)
    result.cases = read_go_test(log.read_text().splitlines())
    result.end(status, {Verdict.FAILED})
    return result


def define_cluster_policies(cluster: Cluster) -> None:
    """Returns when the API server serves ClusterNetworkPolicy."""
    cluster.kubectl("apply", "--server-side", "-f", str(cluster_policy_definition()))
    wait_until_served(cluster, {"clusternetworkpolicies.policy.networking.k8s.io"})


def cluster_policy_definition() -> Path:
    """The file with the CRD. The first call downloads it."""
    return programs.source(_CLUSTER_POLICY_API) / _CLUSTER_POLICY_DEFINITION


def kernel_has_sctp() -> bool:
    """Whether pods on this machine can use SCTP."""
    try:
        socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_SCTP).close()
    except OSError:
        return False
    return True


def _run(cluster: Cluster, command: list[str], log: Path) -> int:
    """The exit status. The output goes to a file."""
    limit = ["timeout", "--kill-after=10", str(_LIMIT_S + 300)]
    with log.open("w") as output:
        done = subprocess.run(
            limit + command,
            env={**os.environ, "KUBECONFIG": str(cluster.kubeconfig)},
            stdout=output,
            stderr=subprocess.STDOUT,
            check=False,
        )
    return done.returncode
