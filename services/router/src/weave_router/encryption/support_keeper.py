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
# sleeve carries packets while the router restarts, and needs less time to take a device.
PATIENCE_S = 5.0
_CUT = "no packets pass to other nodes"
_CLEAR = "packets are not encrypted"
_OLD_KEYS = "the keys cannot change"
_NO_WIREGUARD = (
    "the kernel has no WireGuard: load the module `wireguard`, run sleeve, or turn encryption off"
    " on all nodes (on plain hosts WEAVE_PASSWORD turns it on, unless WEAVE_ENCRYPTION=off)"
)
_FROZEN = (
    "the mesh has no secret any more, so this node accepts no new keys:"
    " set WEAVE_PASSWORD on all nodes"
)


class SupportKeeper:
    """Keeps `has_device` of `node.encryption`. Belongs to one event loop."""

    def __init__(self, node: Node, kernel: Kernel, executor: Executor) -> None:
        self._node = node
        self._facts = node.encryption
        self._option = node.encryption.mode
        self._kernel = kernel
        self._executor = executor
        self._next_at = 0.0
        self._failing_since: float | None = None

    @property
    def is_failing(self) -> bool:
        """Whether a device that the node needs could not be used the last time."""
        return self._failing_since is not None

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
        self.tell("" if able else _NO_WIREGUARD)
        return able

    def tell(self, reason: str) -> None:
        """Reports why the node has no device to encrypt with. Empty: it has one."""
        self._failing_since = None
        self._report(_CUT if self._facts.mode is Mode.ON else _CLEAR, reason)

    def fail(self, reason: str, *, is_in_use: bool, is_next: bool) -> bool:
        """Reports why a device cannot be used, if that lasts. `is_in_use`: packets to some peers
        enter it. `is_next`: it is the device for the next keys. Returns whether it lasts."""
        if self._facts.mode is Mode.OFF:
            self.tell("")
            return False
        now = time.monotonic()
        if self._failing_since is None:
            self._failing_since = now
        if now - self._failing_since < PATIENCE_S:
            return False
        self._report(_CUT if is_in_use else _OLD_KEYS if is_next else _CLEAR, reason)
        return True

    def _report(self, effect: str, reason: str) -> None:
        mode, problems = self._facts.mode, []
        if reason:
            stops_pods = effect == _CUT or (
                effect == _CLEAR and self._facts.is_required(self._option)
            )
            problems = [Problem("not-encrypted", f"{effect}: {reason}", stops_pods=stops_pods)]
        elif self._facts.keys.are_frozen and mode is not Mode.OFF:
            problems = [Problem("not-encrypted", _FROZEN, stops_pods=mode is Mode.ON)]
        self._node.problems.tell("encryption", problems)
