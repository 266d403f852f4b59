"""Each disturbance against all promises at once. `make test-disturbances` runs seeded pairs."""

import contextlib
import os
import random
from pathlib import Path

import pytest

from tests.disturbances import judge
from tests.disturbances.disturbances import DISTURBANCES
from tests.disturbances.site import VARIANTS, Site

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(300)]

VARIANT = os.environ.get("TABLE_VARIANT") or "plain"
NAMES = [name for name, each in DISTURBANCES.items() if each.variant in ("", VARIANT)]
OVERLAPS = [
    "no-npc+nftables",
    "no-npc+older-ruleset",
    "no-api-server+nftables",
    "no-api-server+npc-restart+nftables",
    "no-router+routes-flushed",
    "no-router+routes-flushed+nftables",
]
LOGS = Path(__file__).parents[2] / "build" / "disturbances"


def pair(seed):
    """Two names, and the pause between them. One that lasts comes first, so that they overlap."""
    dice = random.Random(seed)
    names = sorted(dice.sample(NAMES, 2), key=lambda name: not DISTURBANCES[name].end)
    return "+".join(names), dice.choice((0, 0.05, 0.2, 1))


def cases():
    if not (count := int(os.environ.get("TABLE_PAIRS") or 0)):
        chosen = os.environ.get("TABLE_CASES", "").split() or NAMES + OVERLAPS
        return [pytest.param(names, 0, id=names) for names in chosen]
    first = int(os.environ["TABLE_SEED"])
    return [
        # Each worker of xdist has a lab.
        pytest.param(
            *pair(s), id=f"seed{s}-{pair(s)[0]}", marks=pytest.mark.xdist_group(f"table{s}")
        )
        for s in range(first, first + count)
    ]


class Sites:
    """One site serves all tests until one of them fails."""

    def __init__(self, stack):
        self._stack = stack
        self._site = None
        self._failed_starts = 0

    @contextlib.contextmanager
    def calm(self, case):
        try:
            if self._site is None:
                assert self._failed_starts < 2, "the lab fails without a disturbance"
                self._failed_starts += 1
                self._site = Site(self._stack, VARIANT)
                judge.assert_calm(self._site)
                self._site.assert_variant()
                self._failed_starts = 0
            yield self._site
        except BaseException as error:
            spoiled, self._site = self._site, None
            with self._stack:
                if spoiled:
                    spoiled.save_logs(LOGS / f"{VARIANT}-{case}", error)
            raise


@pytest.fixture(scope="module")
def sites():
    assert VARIANT in VARIANTS, f"{VARIANT} is not one of {', '.join(VARIANTS)}"
    with contextlib.ExitStack() as stack:
        yield Sites(stack)


@pytest.mark.parametrize(("names", "pause_s"), cases())
def test_clients_are_right_or_status_names_the_cause(sites, names, pause_s):
    with sites.calm(names) as site:
        judge.assert_rule(site, [DISTURBANCES[name] for name in names.split("+")], pause_s)
