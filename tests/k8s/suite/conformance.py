"""A sample of each conformance suite for policies. `make conformance-policy` runs all cases."""

from concurrent.futures import ThreadPoolExecutor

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


# Two suites that mostly wait run side by side. Their policies select only their own namespaces.
each_sample = pytest.mark.parametrize(
    "together",
    [[suites.netpol], [suites.cluster_policy, suites.cyclonus]],
    ids=lambda together: "+".join(suite.__name__ for suite in together),
)


@each_sample
def test_sample_passes(prepared, together):
    assert_sample_passes(prepared, together)


def assert_sample_passes(cluster, together):
    with ThreadPoolExecutor() as pool:
        results = list(pool.map(lambda run: run(cluster, LOGS, suites.Mode(quick=True)), together))

    for each in results:
        print(f"{each.suite}: {len(each.names(Verdict.PASSED))} passed")
    failed = {e.suite: e.broken or e.names(Verdict.FAILED) for e in results if not e.is_good}
    assert failed == {}, f"see {LOGS}"
