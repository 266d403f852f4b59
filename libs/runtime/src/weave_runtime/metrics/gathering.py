"""Collects metrics and failures of the services of a node, so that a reader needs one address."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus

# It takes 3 MiB, which only an agent that is scraped pays.
lazy from prometheus_client import Metric, generate_latest
lazy from prometheus_client.parser import text_string_to_metric_families

from weave_runtime.configuration.addresses import split_port
from weave_runtime.network.http_client import HttpError, fetch

NO_ANSWER = "the service does not answer"
_MAX_BYTES = 4 << 20
_MAX_FAILURE_LETTERS = 10_000
_TIMEOUT_S = 2.0
# Every process has these metrics under the same names.
_OF_PROCESS = ("process_", "weave_service_", "weave_problems")


async def gather(services: Sequence[tuple[str, str]]) -> str:
    """The /metrics of these services, and a metric that shows which of them answered."""
    texts = await asyncio.gather(*(_page(address, "/metrics") for _, address in services))
    pages = {name: _families(text or "") for (name, _), text in zip(services, texts, strict=True)}
    up = [
        "# HELP weave_service_up 1: the metrics of this service could be read.\n",
        "# TYPE weave_service_up gauge\n",
        *(f'weave_service_up{{service="{name}"}} {int(bool(pages[name]))}\n' for name in pages),
    ]
    return generate_latest(_Merged(pages)).decode() + "".join(up)


async def gather_failures(services: Sequence[tuple[str, str]]) -> list[str]:
    """The failing work of these services, and those that are down, each as "service: text"."""
    pages = await asyncio.gather(*(_page(address, "/failures") for _, address in services))
    found = []
    for (name, address), page in zip(services, pages, strict=True):
        text = f"{NO_ANSWER} on {address}" if page is None else page
        found += [f"{name}: {line}" for line in text[:_MAX_FAILURE_LETTERS].splitlines()]
    return found


def _families(page: str) -> list[Metric]:
    try:
        return list(text_string_to_metric_families(page))
    except ValueError:
        # Another program has the port of this service.
        return []


@dataclass(frozen=True, slots=True)
class _Merged:
    """Has each family once, as a scraper demands. Metrics of a process name their service."""

    pages: Mapping[str, list[Metric]]

    def collect(self) -> Iterable[Metric]:
        merged: dict[str, Metric] = {}
        for service, families in self.pages.items():
            for family in families:
                if family.name.startswith(_OF_PROCESS):
                    for sample in family.samples:
                        sample.labels.setdefault("service", service)
                if family.name in merged:
                    merged[family.name].samples += family.samples
                else:
                    merged[family.name] = family
        return [each for each in merged.values() if not each.name.startswith("python_")]


async def _page(address: str, path: str) -> str | None:
    """A page of one service. None if it does not answer in time."""
    host, port = split_port(address)
    try:
        async with asyncio.timeout(_TIMEOUT_S), fetch(host, port, path) as response:
            page = await response.read_all(_MAX_BYTES)
    except OSError, TimeoutError, HttpError:
        return None
    return page.decode(errors="replace") if response.status == HTTPStatus.OK else ""
