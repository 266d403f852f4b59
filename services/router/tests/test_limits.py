"""The options of the limits, who leaves fragments incomplete, and how status names a pod."""

from __future__ import annotations

from dataclasses import fields

import pytest

from weave_model.options import Spec
from weave_model.prefix import Prefix
from weave_router.core.rules import ruleset
from weave_router.core.settings import Settings
from weave_router.features.limits import report as limit_report
from weave_router.features.limits.core.incomplete import Reading, wasteful
from weave_router.features.limits.core.rules import Rules
from weave_router.features.limits.report import LimitReport
from weave_router.features.multicast.core import rules as multicast
from weave_router.node.node import Node
from weave_router.testing.features import RULES

A, B, A6 = bytes((10, 32, 0, 2)), bytes((10, 32, 0, 3)), bytes(16)
RATES = ["incomplete_fragment", "join", "broadcast"]
# A quarter of it holds 3,000 fragments.
MEMORY = 3000 * 2048 * 4


def sent(sender, datagrams, *, large=0, last=0):
    """Counters after datagrams of two fragments, and further fragments that stay."""
    head, whole = (20, 20) if len(sender) == 4 else (48, 40)
    count = 2 * datagrams + large + last
    arrived = count, count * head + datagrams * 1480 + large * 1368 + last * 8
    completed = datagrams, datagrams * (1480 + whole)
    return {sender: completed}, {sender: arrived}, {sender: (datagrams + last, 0)}


def reading(at, *senders):
    completed, arrived, ended = (
        {key: value for each in counts for key, value in each.items()}
        for counts in zip(*senders, strict=True)
    )
    return Reading(at, completed, arrived, ended, completed)


@pytest.mark.parametrize("sender", [A, A6], ids=["IPv4", "IPv6"])
@pytest.mark.parametrize(
    ("stay", "is_found"),
    [({}, False), ({"large": 500}, False), ({"large": 3000}, True), ({"last": 4000}, True)],
    ids=str,
)
def test_wasteful_finds_a_sender_by_what_stays_and_not_by_its_rate(sender, stay, is_found):
    before = reading(0, sent(sender, 1000), sent(B, 10))
    now = reading(1, sent(sender, 500_000, **stay), sent(B, 20, large=100))

    assert wasteful(before, now, None, MEMORY) == [sender] * is_found


def test_wasteful_spares_all_while_the_kernel_says_that_the_memory_is_free():
    """Fragments that a router has divided again look like some that stay."""
    before, now = reading(0, sent(A, 0)), reading(1, sent(A, 9000, last=9000))

    assert wasteful(before, now, MEMORY // 8, MEMORY) == []
    assert wasteful(before, now, MEMORY // 2, MEMORY) == [A]


def test_wasteful_ignores_what_arrived_while_the_counters_were_read():
    (early, arrived, ended), (late, _, _) = sent(A, 1000), sent(A, 9000)

    assert not wasteful(
        Reading(0, early, arrived, ended, late), reading(1, sent(A, 20_000)), None, MEMORY
    )


def test_wasteful_forgets_what_stayed_before():
    before, now = (reading(at, sent(A, 1 + at, large=90_000)) for at in (0, 1))

    assert not wasteful(before, now, None, MEMORY)


def test_report_names_few_senders_for_a_minute():
    node, clock = Node(Settings()), [0.0]
    report = LimitReport(node, lambda: clock[0])

    for number in range(100):
        report.of_address(Prefix.parse(f"10.32.0.{number}"), "sends")
    texts = [problem.text for problem in node.problems]
    clock[0] += limit_report.SHOWN_S
    report.refresh()

    assert texts[0] == "10.32.0.0 sends"
    assert texts[limit_report.MOST_NAMED :] == ["at least one more pod sends"]
    assert not list(node.problems)


def rates(**options):
    text = ruleset.text(
        ruleset.RulesetOptions(Settings(**options), features=(*RULES, multicast.addition))
    )
    return {line for line in text.splitlines() if "limit rate over" in line}, text


@pytest.mark.parametrize("name", RATES)
def test_option_changes_its_rate(name):
    default, _ = rates()
    changed, _ = rates(**{f"{name}_limit": 5000})

    assert len(changed) == len(default)
    assert 1 <= len(changed - default) <= 3


@pytest.mark.parametrize(("chosen", "sizes"), [(None, ["640", "5120"]), (300, ["300", "300"])])
def test_free_next_hops_follow_the_size_of_each_neighbour_table(chosen, sizes):
    options = ruleset.RulesetOptions(Settings(neighbour_limit=chosen))

    declared = Rules((1024, 8192))(options).sets

    free = [kind for name, kind in declared.items() if name.startswith("free_hops")]
    assert [kind.split("size ")[1].partition(";")[0] for kind in free] == sizes


def test_no_packet_meets_a_rate_when_all_are_turned_off():
    left, text = rates(**{f"{name}_limit": 0 for name in (*RATES, "neighbour")})

    assert all("neighbours" in rule for rule in left)
    assert "goto neighbours" not in text


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("conntrack_limit", "100", "0 or 50 to 98"),
        ("incomplete_fragment_limit", "99999999999", "0 or 1 to"),
        ("group_limit", "0", "1 to 1000"),
    ],
)
def test_option_refuses_a_value_out_of_range(name, text, expected):
    (spec,) = [field.metadata[Spec] for field in fields(Settings) if field.name == name]

    with pytest.raises(ValueError, match=expected):
        spec.parse(text)
