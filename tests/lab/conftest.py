"""The labs that several features share. A test that breaks something also repairs it."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.lab.sharing import DUAL_STACK_RANGES, borrowed
from weave_lab import Lab, LabSpec, Node
from weave_lab.host import Trait

# Some of these tests remove sandboxes by name.
UNKIND = ",".join(trait for trait in Trait if trait is not Trait.NAMELESS_SANDBOXES)
# The tests that depend most on the host also run on such a host, at night.
ALSO_UNKIND = ("test_attach", "test_command", "test_pods", "test_sandboxes", "test_state_loss")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "cluster" in metafunc.fixturenames:
        runs_twice = metafunc.module.__name__.endswith(ALSO_UNKIND)
        unkind = pytest.param(UNKIND, marks=pytest.mark.nightly)
        hosts = {"kind": "", "unkind": unkind} if runs_twice else {"kind": ""}
        metafunc.parametrize("cluster", hosts.values(), ids=hosts, indirect=True, scope="session")


@pytest.fixture(scope="session")
def cluster(request: pytest.FixtureRequest) -> Iterator[Lab]:
    """Three ready nodes with all services."""
    with Lab.up(LabSpec(name="t-cluster", nodes=3, host=request.param)) as lab:
        yield lab


@pytest.fixture(scope="session")
def dual_stack_lab():
    with Lab.up(LabSpec(name="t-dual-stack", nodes=2, address_range=DUAL_STACK_RANGES)) as lab:
        yield lab


@pytest.fixture(scope="module")
def dual_stack(dual_stack_lab):
    """Two ready nodes with both families, and without pods."""
    with borrowed(dual_stack_lab) as lab:
        yield lab


@pytest.fixture
def n1(cluster: Lab) -> Node:
    return cluster.node("n1")


@pytest.fixture
def n2(cluster: Lab) -> Node:
    return cluster.node("n2")
