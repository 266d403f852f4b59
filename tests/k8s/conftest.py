"""One cluster for all tests, and its figures at the end."""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from tests.k8s import figures, redis_image
from tests.k8s.cluster import ROOT, Cluster
from tests.k8s.residue import cleaning_up
from tests.k8s.workload import deploy, remove, running

ARCHIVE = ROOT / "build" / "images" / "weave-net.tar"


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes without a pod network. With KEEP=1 they stay afterwards."""
    redis = tmp_path_factory.mktemp("images") / "redis.tar"
    redis_image.write_archive(redis)
    made = Cluster(3)
    made.up([ARCHIVE, redis])
    figures.note("image, compressed", f"{ARCHIVE.stat().st_size / 1e6:.0f} MB")
    yield made
    if not os.environ.get("KEEP"):
        made.down()


@pytest.fixture(scope="module")
def impatient(cluster):
    """One pod on each node. Kubernetes evicts it if its node is NotReady for 10 s."""
    tolerations = [{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 10}]
    deploy(cluster, "impatient", 3, tolerations=tolerations)
    yield running(cluster, "impatient")
    remove(cluster, "impatient")


@pytest.fixture
def clean_cluster(cluster: Cluster) -> Iterator[None]:
    with cleaning_up(cluster):
        yield


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Prints the measured figures."""
    if figures.noted:
        terminalreporter.section("figures")
        for what, value in figures.noted:
            terminalreporter.write_line(f"{what:50} {value}")
