"""Holds the services of a node back until gossip has found that they can take the node over.

A service that waits here has changed nothing on the host. gossip decides, because it knows the
cluster and the range of pods (weave_installer.preflight). A node with pods of ours waits
only if its last agent may have been too old for a live upgrade.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path

from weave_model.errors import Conflict
from weave_model.footprint import FOOTPRINT
from weave_model.problem import Problem, Severity
from weave_runtime.lifecycle.options import CommonOptions
from weave_runtime.network.http import HttpServer
from weave_runtime.problems import problem_file

# Below the run directory, an empty file. Each new agent removes it first (images/make-folders).
MARK = "gossip/preflight-passed"
# An empty file, too. A new agent creates it if the last one has left no MARK, as those before 0.4.0
# do. gossip removes it unless that agent was too old (weave_gossip.start.old_release).
HOLD = "gossip/preflight-hold"
# The kind of the problem that names another network.
OTHER_NETWORK = "other-network"
_WAITS = "waiting for gossip to find this node free for weave-net"
_LOOK_S = 0.1
_DEVICES = Path("/sys/class/net")
# Weave Net's pods have interfaces with the same names as ours, but not with this address.
_GATEWAY_MAC = "0e:ee:ee:ee:ee:01"

log = logging.getLogger(__name__)


def has_passed(run_dir: Path) -> bool:
    """Whether the services may change this node."""
    return not (run_dir / HOLD).exists() and had_agent(run_dir)


def had_agent(run_dir: Path) -> bool:
    """Whether an agent has run on this node since its boot, as far as a trace shows."""
    return (run_dir / HOLD).exists() or (run_dir / MARK).exists() or _has_own_pods()


def end_hold(run_dir: Path) -> None:
    """Records that this start skips no release. Idempotent. Raises OSError."""
    (run_dir / HOLD).unlink(missing_ok=True)


def owns_node(run_dir: Path) -> bool | None:
    """True after the preflight, False while another network serves the node, and else None."""
    if has_passed(run_dir):
        return True
    kinds = {each.kind for each in problem_file.read((run_dir / MARK).parent)}
    return False if OTHER_NETWORK in kinds else None


def let_pass(run_dir: Path) -> None:
    """Lets the other services start. Idempotent. Raises OSError."""
    (run_dir / MARK).touch()


@asynccontextmanager
async def staying_up(config: CommonOptions, reason: Callable[[], str]) -> AsyncIterator[None]:
    """Answers the kubelet's probes, which would otherwise restart the service."""
    async with AsyncExitStack() as stack:
        # Weave Net has some of our ports.
        with suppress(Conflict):
            if config.http_addr:
                left = partial(problem_file.read, config.socket_path.parent)
                server = HttpServer(config.http_addr, ready=reason, problems=left)
                await stack.enter_async_context(server)
        yield


async def wait(config: CommonOptions, service: str, meanwhile: Callable[[], object] = str) -> None:
    """Returns when the service may start. It calls `meanwhile` about once a second."""

    def must_wait() -> bool:
        # ipam has no preflight, but it must not change the store of an old release.
        is_held = (config.run_dir / HOLD).exists()
        return is_held or (config.preflight and not has_passed(config.run_dir))

    if not must_wait():
        return
    log.info(_WAITS)
    remedy = "If that lasts, solve the problem that gossip reports"
    waits = Problem(service, "preflight", Severity.WAITING, _WAITS, remedy)
    problem_file.write(config.socket_path.parent, [waits])
    async with staying_up(config, lambda: _WAITS):
        looks = 0
        while must_wait():
            if not looks % 10:
                meanwhile()
            looks += 1
            await asyncio.sleep(_LOOK_S)
    problem_file.write(config.socket_path.parent, [])


def _has_own_pods() -> bool:
    for path in _DEVICES.glob(f"{FOOTPRINT.pod_link_prefix}*/address"):
        # The router's own two pods say nothing about those of the cluster.
        with suppress(OSError):
            if "probe" not in path.parent.name and path.read_text().strip() == _GATEWAY_MAC:
                return True
    return False
