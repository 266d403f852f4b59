"""A pytest plugin that puts each test into exactly one tier, and runs one tier with `--tier`."""

import os
from collections import Counter

import pytest

from tests.features import EACH_PUSH, is_within

TARGETS = {"quick": "make test", "system": "make test-system", "nightly": "make test-nightly"}
PRIVILEGED_MARKERS = ("kernel", "lab")
# The first marker that a test has decides. Without any, its tier is `quick`.
_TIER_OF_MARKER = {
    "nightly": "nightly",
    "smoke": "quick",
    **dict.fromkeys((*PRIVILEGED_MARKERS, "sim", "slow"), "system"),
}
_LEFT_OUT = pytest.StashKey[dict[str, int]]()


def privileged_marker(item):
    """The marker of a test that needs root and the real kernel, or None."""
    return next(filter(item.get_closest_marker, PRIVILEGED_MARKERS), None)


def all_at_night(values, each_push):
    """Parameters of a test. Only those in `each_push` are not nightly."""
    return [
        value if value in each_push else pytest.param(value, marks=pytest.mark.nightly)
        for value in values
    ]


def pytest_addoption(parser):
    group = parser.getgroup("tiers")
    group.addoption("--tier", choices=TARGETS, help="run only the tests of this tier")
    group.addoption(
        "--each-push",
        action="store_true",
        help="run only the kernel tests and those that tests/features.toml names",
    )


def pytest_collection_modifyitems(config, items):
    if tier := config.getoption("--tier"):
        reasons = {item: why for item in items if (why := _why_left_out(item, tier))}
        if config.getoption("--each-push"):
            others = (item for item in items if item not in reasons and not _is_of_each_push(item))
            reasons |= dict.fromkeys(others, "of `make test-feature`")
        items[:] = [item for item in items if item not in reasons]
        config.hook.pytest_deselected(items=list(reasons))
        config.stash[_LEFT_OUT] = dict(Counter(reasons.values()))
        if hasattr(config, "workeroutput"):
            config.workeroutput["left_out"] = config.stash[_LEFT_OUT]
    # Otherwise one worker begins a long module when the others are nearly done.
    items.sort(key=lambda item: not item.get_closest_marker("long"))


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node):
    """With xdist, only the workers collect tests."""
    if left_out := getattr(node, "workeroutput", {}).get("left_out"):
        node.config.stash[_LEFT_OUT] = left_out


def pytest_terminal_summary(terminalreporter, config):
    for reason, count in sorted(config.stash.get(_LEFT_OUT, {}).items()):
        terminalreporter.write_line(f"left out: {count} {reason}")


def _is_of_each_push(item):
    # xdist appends the group.
    test_id = item.nodeid.partition("@")[0]
    return privileged_marker(item) == "kernel" or any(is_within(test_id, e) for e in EACH_PUSH)


def _why_left_out(item, wanted):
    marker = next(filter(item.get_closest_marker, _TIER_OF_MARKER), None)
    tier = _TIER_OF_MARKER.get(marker, "quick")
    if tier != wanted:
        return f"of `{TARGETS[tier]}`"
    # The other tiers fail without root.
    if tier == "quick" and privileged_marker(item) and os.geteuid() != 0:
        return f"of {item.location[0]}, for lack of root"
    return None
