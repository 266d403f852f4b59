"""A collector gets the connections of pods as log records."""

from __future__ import annotations

import asyncio
import logging

import pytest

from services.npc.tests.fake_connections import (
    DB,
    FAR,
    WEB,
    Kernel,
    alike,
    enforcement,
    kernel,
    serving,
)
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.flows import flow_log
from weave_policy.policy import Direction
from weave_runtime.observability.exports import FLOW_LOGGER
from weave_runtime.observability.logs import fields_of
from weave_runtime.testing.waiting import in_virtual_time

__all__ = ["enforcement", "kernel"]


class Collector(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self.records: list[logging.LogRecord] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.records.append(record)


@in_virtual_time
async def test_each_flow_becomes_a_record_with_its_names(
    enforcement: Enforcement, kernel: Kernel
) -> None:
    collector, container = Collector(), Collector()
    logging.getLogger(FLOW_LOGGER).addHandler(collector)
    logging.getLogger().addHandler(container)
    async with serving(enforcement, kernel) as flows:
        sending = asyncio.create_task(flow_log.send(flows))
        kernel.new = [alike(WEB, DB, 5432, 2, asked="10.96.0.10")]
        await asyncio.sleep(1.5)
        kernel.drop(FAR, DB, 5432, Direction.INGRESS)
        kernel.left_out = 7
        await asyncio.sleep(1)
        sending.cancel()
        await asyncio.wait({sending})
    logging.getLogger(FLOW_LOGGER).removeHandler(collector)
    logging.getLogger().removeHandler(container)

    new, blocked, left_out = collector.records
    assert new.getMessage() == "new TCP shop/web -> shop/db port 5432"
    assert fields_of(new) == {
        "network.transport": "tcp",
        "source.address": WEB,
        "destination.address": DB,
        "destination.port": 5432,
        "weave.source": "shop/web",
        "weave.destination": "shop/db",
        "weave.service": "shop/database:80",
        "weave.state": "new",
        "weave.direction": "local",
        "weave.connections": 2,
        "weave.policies": "ingress allowed by rule 1 of NetworkPolicy shop/db",
    }
    assert blocked.getMessage() == "blocked TCP shop/far -> shop/db port 5432"
    assert fields_of(left_out) == {"weave.connections": 7}
    # They are too many for the log of the container.
    assert not [record for record in container.records if record.name == FLOW_LOGGER]


@in_virtual_time
async def test_npc_goes_on_if_the_kernel_reports_no_connections(
    enforcement: Enforcement, kernel: Kernel, caplog: pytest.LogCaptureFixture
) -> None:
    def refuse() -> Kernel:
        raise PermissionError("Operation not permitted")

    kernel.open_new = refuse  # type: ignore[method-assign]
    async with serving(enforcement, kernel) as flows:
        await flow_log.send(flows)

    assert "cannot send connections to the collector: Operation not permitted" in caplog.text
