"""Uninstall: requested through Coordination, carried out here and in the router, then confirmed.

A SIGTERM is not a sign of an uninstall, because an upgrade also ends this process. The other
services delete their state when they end (weave_runtime.lifecycle.removal). This process deletes
the directories, because their parent belongs to root.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress
from pathlib import Path

import grpc

from weave.gossip.v1 import gossip_pb2, gossip_pb2_grpc
from weave.router.v1 import router_pb2, router_pb2_grpc
from weave_cni_shim.host.install import remove_executable
from weave_model.errors import Aborted, DomainError
from weave_runtime.filesystem import host_files
from weave_runtime.lifecycle import removal
from weave_runtime.rpc.client import follow
from weave_runtime.rpc.status import domain_errors
from weave_runtime.rpc.watch_messages import event_decoder

log = logging.getLogger(__name__)

# Keys of Coordination. The uninstaller writes the first and waits for one of the second per node.
# gossip reports the first only if the DaemonSet confirms it.
DEMAND = "uninstall"
DONE_PREFIX = "uninstalled/"
_CALL_S = 30.0
_RETRY_S = 2.0
# The other services end at the same time as this one, within 10 s. A pod has 30 s.
_OTHERS_END_S = 15.0
_LOOK_S = 0.1


class Uninstall:
    """Waits for the request. `withdraw` removes the conflist permanently."""

    def __init__(
        self,
        gossip: grpc.aio.Channel,
        router: grpc.aio.Channel,
        *,
        node: str,
        bin_dir: Path,
        run_dir: Path,
        withdraw: Callable[[], Awaitable[None]],
    ) -> None:
        self._coordination = gossip_pb2_grpc.CoordinationStub(gossip)
        self._router = router_pb2_grpc.RouterStub(router)
        self._node = node
        self._bin_dir = bin_dir
        self._run_dir = run_dir
        self._withdraw = withdraw

    async def run(self) -> None:
        """Cleans the node when that is requested, and confirms it.

        Confirms each further request, too. If Helm gave up too early, the operator repeats the
        uninstall.
        """
        states = follow(
            "uninstall",
            self._coordination.Watch,
            gossip_pb2.WatchRequest(prefix=DEMAND),
            event_decoder(lambda entry: (entry.key, entry.value)),
        )
        is_clean = False
        async with aclosing(states):
            async for state in states:
                if DEMAND not in state.changed:
                    continue
                if not is_clean:
                    await self._clean()
                await self._until_done("Coordination", self._acknowledge)
                is_clean = True
                log.info("uninstall: this node is clean")

    async def _clean(self) -> None:
        log.info("uninstall: removing conflist, executables, devices and tables")
        await self._withdraw()
        await asyncio.to_thread(remove_executable, self._bin_dir)
        # First, so that npc removes its table at its end, also if the router never answers.
        await asyncio.to_thread(removal.mark, self._run_dir)
        await self._until_done("router", self._reset)

    async def _reset(self) -> None:
        answer = await self._router.Reset(router_pb2.ResetRequest(), timeout=_CALL_S)
        for switch in answer.left:
            log.info("left unchanged", extra={"what": switch})

    async def _acknowledge(self) -> None:
        request = gossip_pb2.CompareAndSwapRequest(key=DONE_PREFIX + self._node, value=b"clean")
        # Another value is there if this node has acknowledged before.
        with suppress(Aborted), domain_errors():
            await self._coordination.CompareAndSwap(request, timeout=_CALL_S)

    async def _until_done(self, what: str, step: Callable[[], Awaitable[None]]) -> None:
        while True:
            try:
                with domain_errors():
                    await step()
            except DomainError as error:
                log.warning("uninstall: %s: %s, trying again", what, error)
                await asyncio.sleep(_RETRY_S)
            else:
                return


def remove_folders(state_root: Path, patience_s: float = _OTHERS_END_S) -> list[Path]:
    """Removes the directories of the services after each service has emptied its own.
    Returns those that are left.

    Blocks for at most `patience_s`.
    """
    deadline = time.monotonic() + patience_s
    ours = [state_root / name for name in host_files.STATE_FOLDERS]
    while left := [path for path in ours if path.is_dir() and not _is_removed(path)]:
        if time.monotonic() > deadline:
            return left
        time.sleep(_LOOK_S)
    return []


def _is_removed(folder: Path) -> bool:
    # This process may not read the directories of other users. The kernel knows
    # whether they are empty.
    try:
        folder.rmdir()
    except OSError:
        return False
    return True
