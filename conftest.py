"""Rules for all tests: privileges, machines and seeds."""

import gc
import logging
import os
import random
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest
from hypothesis import settings

from weave_runtime.tasks import retried

# Shared parts of the tests show the compared values too when they fail.
pytest.register_assert_rewrite("tests")
pytest_plugins = ["pytester", "tests.tiers", "tests.own_network"]

from tests.ports import reserved_port  # noqa: E402 - after the rewrite is registered
from tests.tiers import privileged_marker  # noqa: E402 - after the rewrite is registered

# The machine is shared with other tests: how long an example took says nothing.
settings.register_profile("weave", deadline=None)
settings.load_profile("weave")

# Fixtures with a lab for several modules. One worker runs all tests of each.
SHARED_LABS = ("cluster", "plugin", "weave_lab", "dual_stack_lab", "egress_nodes")
FIXED_SIM_SEEDS = range(5)


@pytest.fixture(autouse=True)
def _no_former_failures() -> None:
    """The failures belong to the process, which all tests share."""
    retried._failing.clear()  # noqa: SLF001


@pytest.fixture
def no_patience(monkeypatch: pytest.MonkeyPatch) -> None:
    """Work counts as failing from its second failed try."""
    monkeypatch.setattr(retried, "PATIENCE_S", 0)


@pytest.fixture
def free_port() -> Iterator[Callable[[], int]]:
    """`free_port()`: a free TCP port. No other program gets it until the test ends."""
    with ExitStack() as stack:
        yield lambda: stack.enter_context(reserved_port())


@pytest.fixture
def unused_tcp_port(free_port: Callable[[], int]) -> int:
    """Replaces the fixture of pytest-asyncio, whose port another worker can take."""
    return free_port()


def _is_of_this_test(record: logging.LogRecord) -> bool:
    """gRPC has one queue for all event loops. A late event for the closed loop of an earlier test
    is logged as an error in whichever test runs next."""
    is_closed = record.exc_info and str(record.exc_info[1]) == "Event loop is closed"
    return not (is_closed and "PollerCompletionQueue" in record.getMessage())


logging.getLogger("asyncio").addFilter(_is_of_this_test)


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("sim", "simulations")
    group.addoption("--sim-seed", type=int, help="run simulations with this seed only")
    group.addoption("--sim-seeds", type=int, default=0, help="run this many further, random seeds")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run a test that takes `sim_seed` once per seed; the seed is part of the test's name."""
    if "sim_seed" in metafunc.fixturenames:
        metafunc.parametrize("sim_seed", sim_seeds(metafunc.config))


def sim_seeds(config: pytest.Config) -> list[int]:
    only: int | None = config.getoption("--sim-seed")
    if only is not None:
        return [only]
    # Every xdist worker must collect the same tests, so all draw from the id of the run.
    run = getattr(config, "workerinput", {}).get("testrunuid")
    fresh = random.Random(run)
    count: int = config.getoption("--sim-seeds")
    return [*FIXED_SIM_SEEDS, *(fresh.randrange(1 << 32) for _ in range(count))]


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Keeps tests in one worker that would meet otherwise: see _group."""
    for item in items:
        if (group := _group(item)) and not item.get_closest_marker("xdist_group"):
            item.add_marker(pytest.mark.xdist_group(group))


def pytest_collection_finish() -> None:
    """A garbage collection over all modules and tests would pause some test for a second."""
    gc.collect()
    gc.freeze()


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Fail tests marked `kernel` or `lab` where they cannot run; a skip would hide them."""
    marker = privileged_marker(item)
    if marker is None:
        return
    if os.geteuid() != 0:
        pytest.fail(
            f"Tests marked `{marker}` make network namespaces and need root; "
            f"run them as root or leave them out with: -m 'not {marker}'",
            pytrace=False,
        )
    if "PYTEST_XDIST_WORKER" in os.environ and not item.config.getoption("loadgroup", False):
        pytest.fail(
            f"Tests marked `{marker}` of one module must run one by one; "
            "with -n, xdist keeps them on one worker only with: --dist loadgroup",
            pytrace=False,
        )


def _group(item: pytest.Item) -> str | None:
    """Tests of the kernel share the namespaces of their module, or of their package. Tests of a
    lab share that of their module, or one of SHARED_LABS."""
    marker = privileged_marker(item)
    if marker == "kernel" and "plugin" not in getattr(item, "fixturenames", ()):
        is_package = item.path.with_name("__init__.py").exists()
        return f"kernel {item.path.parent.name if is_package else item.path.stem}"
    if marker != "lab":
        return marker
    if shared := [name for name in SHARED_LABS if name in getattr(item, "fixturenames", ())]:
        return f"lab with {shared[0]}"
    if chosen := item.get_closest_marker("xdist_group"):
        return str(chosen.args[0])
    if item.get_closest_marker("own_lab"):
        return f"lab {item.name}"
    return f"lab {item.path.stem}"
