"""Collects metrics and failures of the services of a node, so that a reader needs one address."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable, Sequence
from http import HTTPStatus

from weave_runtime.configuration.addresses import split_port
from weave_runtime.network.http_client import HttpError, fetch

NO_ANSWER = "the service does not answer"
_MAX_BYTES = 4 << 20
_MAX_FAILURE_LETTERS = 10_000
_TIMEOUT_S = 2.0
# Every process has these metrics under the same names.
_OF_PROCESS = re.compile(
    r"^(?:# (?:HELP|TYPE) )?((?:python|process|weave_service)_\w+).*\n", re.MULTILINE
)
_SAMPLE = re.compile(r"(\w+) (\S+)\n")


async def gather(services: Sequence[tuple[str, str]]) -> str:
    """The /metrics of these services, and a metric that shows which of them answered."""
    texts = await asyncio.gather(*(_page(address, "/metrics") for _, address in services))
    pages = [(name, text or "") for (name, _), text in zip(services, texts, strict=True)]
    up = [
        "# HELP weave_service_up 1: the metrics of this service could be read.\n",
        "# TYPE weave_service_up gauge\n",
        *(f'weave_service_up{{service="{name}"}} {int(bool(text))}\n' for name, text in pages),
    ]
    own = (_OF_PROCESS.sub("", text) for _, text in pages)
    return "".join([*own, *_of_processes(pages), *up])


async def gather_failures(services: Sequence[tuple[str, str]]) -> list[str]:
    """The failing work of these services, and those that are down, each as "service: text"."""
    pages = await asyncio.gather(*(_page(address, "/failures") for _, address in services))
    found = []
    for (name, address), page in zip(services, pages, strict=True):
        text = f"{NO_ANSWER} on {address}" if page is None else page
        found += [f"{name}: {line}" for line in text[:_MAX_FAILURE_LETTERS].splitlines()]
    return found


def _of_processes(pages: Iterable[tuple[str, str]]) -> Iterable[str]:
    """Memory, CPU time, files and failures of each process, with the name of the service.

    A page may contain each family only once, with all its samples together.
    """
    families: dict[str, list[str]] = {}
    for service, text in pages:
        for line in _OF_PROCESS.finditer(text):
            if not line[1].startswith("python_"):
                lines = families.setdefault(line[1], [])
                sample = _SAMPLE.fullmatch(line[0])
                if sample:
                    lines.append(f'{sample[1]}{{service="{service}"}} {sample[2]}\n')
                elif line[0] not in lines:
                    lines.append(line[0])
    return (line for lines in families.values() for line in lines)


async def _page(address: str, path: str) -> str | None:
    """A page of one service. None if it does not answer in time."""
    host, port = split_port(address)
    try:
        async with asyncio.timeout(_TIMEOUT_S), fetch(host, port, path) as response:
            page = await response.read_all(_MAX_BYTES)
    except OSError, TimeoutError, HttpError:
        return None
    return page.decode(errors="replace") if response.status == HTTPStatus.OK else ""
