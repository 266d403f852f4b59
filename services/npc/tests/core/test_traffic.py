"""Protocols and ports in few words."""

from __future__ import annotations

import pytest

from weave_npc.core.changes.traffic import Span, spans, traffic_text
from weave_policy.facts import Protocol

TCP, UDP = Protocol.TCP, Protocol.UDP


@pytest.mark.parametrize(
    ("listed", "text"),
    [
        ([Span(TCP, 80, 80), Span(TCP, 81, 90)], "TCP 80-90"),
        ([Span(UDP), Span(TCP, 80, 80)], "TCP 80, UDP"),
        ([Span(None)], "ICMP"),
        (spans(), "all traffic"),
        (
            [each for each in spans({TCP: frozenset([80, 81])}) if each.first != 80],
            "all but TCP 80",
        ),
    ],
)
def test_traffic_is_named_in_the_shorter_way(listed: list[Span], text: str) -> None:
    assert traffic_text(listed) == text
