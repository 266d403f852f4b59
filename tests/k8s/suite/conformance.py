"""A sample of each conformance suite for policies. `make conformance-policy` runs all cases."""

import pytest

from tests.k8s import proxy
from tests.k8s.cluster import ROOT
from tests.k8s.conformance import image, suites
from tests.k8s.conformance.results import Verdict

LOGS = ROOT / "build" / "conformance"


def namespaces(cluster):
    return set(cluster.kubectl("get", "namespaces", "-o=name").split())


@pytest.fixture(scope="module")
def prepared(cluster, tmp_path_factory):
    """The tests before these have installed weave-net."""
    before = namespaces(cluster)
    LOGS.mkdir(parents=True, exist_ok=True)
    image.load(cluster, tmp_path_factory.mktemp("conformance"))
    suites.define_cluster_policies(cluster)
    proxy.start(cluster, proxy.MODES[0])
    yield cluster
    # Their pods must go while weave-net can still delete them.
    if left := namespaces(cluster) - before:
        cluster.kubectl("delete", "--ignore-not-found", *left)
    proxy.stop(cluster)
    cluster.kubectl("delete", "-f", str(suites.cluster_policy_definition()))


@pytest.mark.parametrize("suite", [suites.netpol, suites.cluster_policy, suites.cyclonus])
def test_sample_passes(prepared, suite):
    result = suite(prepared, LOGS, suites.Mode(quick=True))

    print(f"{result.suite}: {len(result.names(Verdict.PASSED))} passed")
    assert result.is_good, f"{result.broken or result.names(Verdict.FAILED)}; see {LOGS}"
