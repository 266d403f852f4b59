"""Finds out whether the node can have a WireGuard device, and reports why it cannot encrypt."""

from __future__ import annotations

import time
from concurrent.futures import Executor

from weave_router.core.encryption import Mode
from weave_router.kernel.api import Kernel
from weave_router.node.node import Node
from weave_router.problems import Problem
from weave_router.threads import run_in

# Each question makes the kernel look for the module.
ASK_S = 10.0


class SupportKeeper:
    """Keeps `has_device` of `node.encryption`. Belongs to one event loop."""

    def __init__(self, node: Node, kernel: Kernel, executor: Executor) -> None:
        self._node = node
        self._facts = node.encryption
        self._kernel = kernel
        self._executor = executor
        self._next_at = 0.0

    async def is_possible(self) -> bool:
        """Whether the kernel has WireGuard, or a process can do its work."""
        return await run_in(self._executor, self._kernel.has_wireguard)

    async def step(self) -> bool:
        """Asks the kernel if the node lacks a device. True: it can have one now."""
        if self._facts.has_device:
            return False
        if self._facts.mode is Mode.OFF:
            self._next_at = 0.0
            self.tell("")
            return False
        if time.monotonic() < self._next_at:
            return False
        self._next_at = time.monotonic() + ASK_S
        able = await self.is_possible()
        self._facts.learn_support(has_device=able)
        self.tell("" if able else "the kernel has no WireGuard: load the module `wireguard`")
        return able

    def tell(self, reason: str, *, is_in_use: bool = False) -> None:
        """Reports why the node cannot encrypt. Empty: it can. `is_in_use`: packets to some peers
        still enter the device."""
        mode = self._facts.mode
        is_cut = mode is Mode.ON or is_in_use
        effect = "no packets pass to other nodes" if is_cut else "packets are not encrypted"
        problem = Problem("not-encrypted", f"{effect}: {reason}", stops_pods=is_cut)
        self._node.problems.tell("encryption", [problem] if reason and mode is not Mode.OFF else [])
