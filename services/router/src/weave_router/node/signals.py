"""What happens in the router, for the features and checks that follow it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Generic, NamedTuple, ParamSpec

from weave_router.core.attach.attachments import Record
from weave_router.core.changes.diff import Operation
from weave_router.core.planner.inputs import Inputs
from weave_router.core.state import KernelState
from weave_router.kernel.api import Failed
from weave_router.kernel.event_source import Concern

_P = ParamSpec("_P")


class Signal(Generic[_P]):
    """Calls its listeners in the order in which they came. They must not block or raise."""

    def __init__(self) -> None:
        self._listeners: list[Callable[_P, None]] = []

    def connect(self, listener: Callable[_P, None]) -> None:
        """Adds a listener for the life of the process."""
        self._listeners.append(listener)

    def emit(self, *args: _P.args, **kwargs: _P.kwargs) -> None:
        """Calls each listener."""
        for listener in self._listeners:
            listener(*args, **kwargs)


class Applied(NamedTuple):
    """A round of the reconciler."""

    inputs: Inputs
    desired: KernelState
    operations: Sequence[Operation]
    failed: Sequence[Failed]


class Signals:
    """All signals of the router. Belongs to the event loop."""

    def __init__(self) -> None:
        # The node's facts have changed, such as its peers, rings or devices.
        self.facts_changed = Signal[[]]()
        # The port of a pod has opened. The ADD waits for the listeners.
        self.port_opened = Signal[[Record]]()
        # The same a moment later, when the ADD has its answer.
        self.attached = Signal[[Record]]()
        self.detached = Signal[[Record]]()
        # Another program has changed the kernel.
        self.kernel_changed = Signal[[Concern]]()
        # A round has written the objects that all pods share.
        self.applied = Signal[[Applied]]()
        # A round that has read the kernel has also written the ports of pods.
        self.resynced = Signal[[Applied]]()
        # Once, after the first round that left nothing to do.
        self.standing = Signal[[]]()
