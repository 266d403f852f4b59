"""The flows that count lost packets in other tests."""

from __future__ import annotations

import pytest

from tests.kernel.namespaces import netns
from weave_lab.errors import LabError
from weave_lab.flows import Flow, sending

pytestmark = pytest.mark.kernel

SLOW_START = ["sh", "-c", 'sleep 1; exec "$@"', "sh"]


def test_block_begins_after_the_first_packet() -> None:
    with netns("flow") as near:
        flow = Flow("near", "itself", near.command(*SLOW_START), "127.0.0.1")

        with sending([flow], 0.05, 30) as stop:
            sent = near.ip_json("-s", "link", "show", "lo")[0]["stats64"]["tx"]["packets"]
            (counted,) = stop()

    assert sent > 0
    assert counted.lost == 0


def test_flow_that_cannot_start_is_an_error() -> None:
    with netns("flow") as near:
        flow = Flow("near", "far", near.command(), "192.0.2.1")

        with (
            pytest.raises(LabError, match=r"(?s)near cannot send to far: .*unreachable"),
            sending([flow], 0.05, 30),
        ):
            pytest.fail("the block began")
