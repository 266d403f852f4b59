"""Reports that this Node's network works: sets its condition, removes the start-up taint."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused
from weave_kubernetes.node_condition import report_served
from weave_kubernetes.pauses import Pauses
from weave_kubernetes.taints import remove_taint
from weave_runtime.network.http_client import HttpError, fetch
from weave_runtime.observability.logs import once_per
from weave_runtime.tasks.retried import Retried

log = logging.getLogger(__name__)
log.addFilter(once_per(60))

# cni-shim of this node answers 200 here when an ADD would succeed.
READY_HOST, READY_PORT, READY_PATH = "127.0.0.1", 6788, "/readyz"
# Short, because operators wait for a new node to become ready.
ASK_S = 1.0
RETRY_S = 2.0
_TIMEOUT_S = 5.0
_MAX_REASON_BYTES = 4096


class NodeStatus:
    """Reports once per Node object, as soon as the network works. It never withdraws the report.

    A Node that was deleted and registered again needs a new report.
    """

    def __init__(
        self,
        api: ApiClient,
        node: str,
        node_uid: Callable[[], str],
        startup_taint: str,
        ready_port: int,
    ) -> None:
        self._api = api
        self._node = node
        self._node_uid = node_uid
        self._startup_taint = startup_taint
        self._ready_port = ready_port

    async def run(self) -> None:
        """Runs until cancelled."""
        reported: str | None = None
        pauses, reporting = Pauses(RETRY_S), Retried("report the node status")
        while True:
            uid = self._node_uid()
            if uid == reported or await why_not_ready(self._ready_port):
                await asyncio.sleep(ASK_S)
                continue
            try:
                await self._report()
            except (ApiAway, ApiRefused) as error:
                reporting.failed(error)
                await asyncio.sleep(pauses.next_s())
            else:
                reported = uid
                pauses.reset()
                reporting.succeeded()
                log.info("node status reported", extra={"condition": "NetworkUnavailable=False"})

    async def _report(self) -> None:
        await report_served(self._api, self._node)
        if self._startup_taint:
            await remove_taint(self._api, self._node, self._startup_taint)


async def why_not_ready(port: int) -> str:
    """Why an ADD would fail on this node. Empty: it would succeed."""
    try:
        async with asyncio.timeout(_TIMEOUT_S), fetch(READY_HOST, port, READY_PATH) as response:
            if response.status == 200:
                return ""
            reason = await response.read_all(_MAX_REASON_BYTES)
            return reason.decode(errors="replace").strip() or f"HTTP status {response.status}"
    except (OSError, TimeoutError, HttpError) as error:
        return f"cni-shim does not answer: {str(error) or 'no answer in time'}"
