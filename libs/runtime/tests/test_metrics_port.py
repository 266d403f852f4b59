"""One port has the metrics of all services of a node, also while the service that serves it is
down."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.registry import Collector

from weave_model.problem import Problem, Severity
from weave_runtime.configuration.config import ConfigError, load
from weave_runtime.lifecycle import preflight
from weave_runtime.lifecycle.options import MetricsOptions
from weave_runtime.metrics.gathering import gather, gather_failures
from weave_runtime.metrics.metrics_port import MetricsPort
from weave_runtime.network.http import HttpServer, Page
from weave_runtime.problems import problem_file
from weave_runtime.rpc.server import Server
from weave_runtime.tasks.retried import Retried
from weave_runtime.testing.waiting import eventually


def collector(name: str, value: int) -> Any:
    """A collector with one metric."""

    class One(Collector):
        def collect(self) -> Iterator[GaugeMetricFamily]:
            yield GaugeMetricFamily(name, "A number.", value=value)

    return One


def service(**options: Any) -> HttpServer:
    return HttpServer("127.0.0.1:0", ready=str, **options)


async def test_page_has_the_metrics_of_each_service_that_answers() -> None:
    async with (
        service(metrics=collector("weave_played", 3)) as gossip,
        service(metrics=collector("weave_own", 1)) as shim,
    ):
        async with service() as stopped:
            closed = stopped.port
        text = await gather(
            [
                ("gossip", f"127.0.0.1:{gossip.port}"),
                ("cni-shim", f"127.0.0.1:{shim.port}"),
                ("npc", f"127.0.0.1:{closed}"),
            ]
        )

    families = {family.name: family for family in text_string_to_metric_families(text)}
    assert text.count("# TYPE ") == len(families)
    assert families["weave_played"].samples[0].value == 3
    assert families["weave_own"].samples[0].value == 1
    up = {each.labels["service"]: each.value for each in families["weave_service_up"].samples}
    assert up == {"gossip": 1, "cni-shim": 1, "npc": 0}
    failures = families["weave_service_failures"].samples
    assert [each.labels["service"] for each in failures] == ["gossip", "cni-shim"]
    memory = families["process_resident_memory_bytes"].samples
    assert [each.labels["service"] for each in memory] == ["gossip", "cni-shim"]


async def test_page_of_another_program_is_left_out() -> None:
    class Other(HttpServer):
        async def page(self, path: str) -> Page:
            return Page(b"<html>no metrics here</html>\n")

    async with Other("127.0.0.1:0", ready=str) as other:
        text = await gather([("npc", f"127.0.0.1:{other.port}")])

    assert "html" not in text
    assert 'weave_service_up{service="npc"} 0' in text


@contextlib.asynccontextmanager
async def running(work: Any) -> AsyncIterator[None]:
    task = asyncio.create_task(work)
    try:
        yield
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task


async def test_port_is_served_while_its_service_restarts(
    tmp_path: Path, unused_tcp_port: int
) -> None:
    address = f"127.0.0.1:{unused_tcp_port}"
    # No such service exists. The name shows whose page it is.
    own, deputy = (MetricsPort(address, [(name, "127.0.0.1:1")]) for name in ("own", "deputy"))
    pages = [""]

    async def scrape() -> None:
        while True:
            pages[0] = await gather([("port", address)])
            await asyncio.sleep(0.01)

    async with running(deputy.stand_in(tmp_path / "api.sock")), running(scrape()):
        await eventually(lambda: '"deputy"' in pages[0])
        for _ in range(2):
            async with Server(tmp_path / "api.sock", ready=str), running(own.serve()):
                await eventually(lambda: '"own"' in pages[0])
            await eventually(lambda: '"deputy"' in pages[0])


async def test_port_of_another_program_is_reported_once(
    unused_tcp_port: int, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("weave_runtime.metrics.metrics_port._TRIES_BEFORE_WARNING", 1)
    address = f"127.0.0.1:{unused_tcp_port}"
    other = await asyncio.start_server(lambda _reader, _writer: None, *address.split(":"))

    async with running(MetricsPort(address, []).serve()):
        await eventually(lambda: caplog.messages)
        other.close()
        await other.wait_closed()
        await eventually(lambda: _accepts(unused_tcp_port))

    [message] = caplog.messages
    assert f"cannot listen on --metrics-addr {address}" in message


def _accepts(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.parametrize("flag", ["--metrics-of=ipam=127.0.0.1:99999", "--metrics-of=6782"])
def test_service_without_an_address_is_refused(flag: str) -> None:
    with pytest.raises(ConfigError, match="expected service=host:port"):
        load(MetricsOptions, [flag], {})


@pytest.mark.usefixtures("no_patience")
async def test_failing_work_and_a_stopped_service_are_gathered() -> None:
    Retried("write").failed("disk\nfull", is_lasting=True)
    async with service() as host:
        async with service() as stopped:
            closed = f"127.0.0.1:{stopped.port}"
        services = [("host", f"127.0.0.1:{host.port}"), ("remote", closed)]

        found, metrics = await gather_failures(services), await gather(services)

    assert found == [
        "host: cannot write: disk full",
        f"remote: the service does not answer on {closed}",
    ]
    assert 'weave_service_failures{service="host"} 1.0' in metrics


async def test_service_that_waits_before_its_start_exports_the_reason(tmp_path: Path) -> None:
    found = Problem("gossip", "other-network", Severity.ERROR, "Calico serves this node", "Move")
    problem_file.write(tmp_path, [found])
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    config: Any = SimpleNamespace(http_addr=address, socket_path=tmp_path / "api.sock")
    series = 'weave_problems{kind="other-network",service="gossip",severity="error"} 1.0'

    async with preflight.staying_up(config, str):
        assert series in await gather([("gossip", address)])
        problem_file.write(tmp_path, [])
        assert "other-network" not in await gather([("gossip", address)])
