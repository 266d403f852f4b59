"""Asks the services of this node, and logs what changes."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Sequence

from weave_cli.diagnosis.problem_list import problem_list
from weave_cli.sidecar.story import Story
from weave_cli.sources.answers import ask
from weave_client import Node
from weave_model.problem import Problem
from weave_runtime.network.http_client import HttpError, fetch
from weave_runtime.tasks.pulse import pulse, until_pulse_s
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

# The pages that the kubelet's probes read. cni-shim includes ipam, the router and npc.
_CNI_SHIM, _GOSSIP = ("cni-shim", 6788), ("gossip", 6786)
_WARNING = "warning: "
_TIMEOUT_S = 5.0
_MAX_PAGE_BYTES = 65536
_READY_S, _NOT_READY_S, _STORY_S = 2.0, 1.0, 10.0
# The story reads the path to each peer, so a large cluster gets it less often.
_PER_PEER_S = 0.01
# A service that restarts at once does not change the Node.
_PATIENCE_S = 3.0
# The reasons of a usual start would fill the log.
_START_S = 10.0

log = logging.getLogger(__name__)


class Observer:
    """`keep_pods_away` is told whether ADDs fail."""

    def __init__(self, node: Node, keep_pods_away: Callable[[bool], None]) -> None:
        self.why_not_ready = "starting"
        self._why_no_add = "starting"
        self._node = node
        self._keep_pods_away = keep_pods_away
        self._changed = asyncio.Event()

    async def follow_readiness(self) -> None:
        """Runs until cancelled."""
        now = asyncio.get_running_loop().time
        start = patient_until = mesh_due = now()
        while True:
            # Only the story needs gossip's page: the kubelet reads it, too.
            if self.why_not_ready or now() >= mesh_due:
                mesh_due = now() + _STORY_S - _READY_S / 2
                (of_add, shortage), (of_mesh, _) = await asyncio.gather(
                    _readiness(*_CNI_SHIM), _readiness(*_GOSSIP)
                )
            else:
                (of_add, shortage), of_mesh = await _readiness(*_CNI_SHIM), ""
            no_add = of_add or shortage
            if not no_add:
                patient_until = now() + _READY_S + _PATIENCE_S
            if not no_add or now() >= patient_until:
                self._keep_pods_away(bool(no_add))
            reason = "; ".join(filter(None, [no_add, of_mesh]))
            if reason != self.why_not_ready and (not reason or now() - start > _START_S):
                self._changed.set()
            self.why_not_ready, self._why_no_add = reason, of_add
            await pulse(_NOT_READY_S if reason else _READY_S)

    async def tell_story(self, tell: Callable[[Sequence[Problem], str], Awaitable[None]]) -> None:
        """Runs until cancelled. `tell` gets the problems, and why an ADD would fail."""
        story, peers, brief = Story(), 0, ("gossip", "ipam")
        now = asyncio.get_running_loop().time
        quiet_until = now() + _START_S
        check = Retried("read the status of this node")
        while True:
            await asyncio.sleep(peers * _PER_PEER_S)
            # At the moment of `peers.serve`, because each call wakes gRPC's threads for seconds.
            periods = math.ceil(0.9 + peers * _PER_PEER_S / _STORY_S)
            await is_set_within(self._changed, until_pulse_s(periods * _STORY_S))
            self._changed.clear()
            with check.attempt():
                answers = await asyncio.to_thread(
                    ask, self._node, *brief, "router", "cni", brief=brief
                )
                peers = len(answers.router.paths) if answers.router else 0
                problems = problem_list(answers)
                shown = problems if now() >= quiet_until else ()
                for line in story.news(answers, self.why_not_ready, shown):
                    log.log(logging.WARNING if line.is_warning else logging.INFO, "%s", line.text)
                await tell(problems, self._why_no_add)


async def _readiness(service: str, port: int) -> tuple[str, str]:
    """Why a service is not ready, and its warnings. That of cni-shim is a full range."""
    try:
        async with asyncio.timeout(_TIMEOUT_S), fetch("127.0.0.1", port, "/readyz") as response:
            page = await response.read_all(_MAX_PAGE_BYTES)
    except OSError, TimeoutError, HttpError:
        return f"{service} does not answer", ""
    first, *others = page.decode(errors="replace").splitlines() or [f"{service} is not ready"]
    warnings = [line.removeprefix(_WARNING) for line in others if line.startswith(_WARNING)]
    return "" if response.status == 200 else first, "; ".join(warnings)
