"""Combines a listener with the function that evaluates its events."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from weave_netlink.listener import Listener, Overrun
from weave_netlink.wire import Message
from weave_router.kernel.event_source import Concern

_EVERYTHING = Concern.STATE | Concern.UPLINKS | Concern.OVERLAPS


class Watch:
    """See `api.EventSource`."""

    def __init__(
        self,
        listener: Listener,
        judge: Callable[[Sequence[Message]], Concern],
        is_in_doubt: Callable[[Callable[[str], bool]], bool] = lambda _: False,
    ) -> None:
        self._listener = listener
        self._judge = judge
        self._is_in_doubt = is_in_doubt
        self._has_lost = False

    def fileno(self) -> int:
        """See `api.EventSource`."""
        return self._listener.fileno()

    def read(self) -> Concern:
        """See `api.EventSource`.

        If events were lost, everything must be checked. This happens at once, and again after the
        remaining events are read, since the kernel reports nothing new until then.
        """
        try:
            concern = self._judge(self._listener.read())
        except Overrun:
            self._has_lost = True
            return _EVERYTHING | Concern.MORE
        if not self._listener.is_drained:
            return concern | Concern.MORE
        if self._has_lost:
            self._has_lost = False
            concern |= _EVERYTHING
        return concern

    def is_in_doubt(self, is_busy: Callable[[str], bool] = lambda _: False) -> bool:
        """See `api.EventSource`."""
        return self._is_in_doubt(is_busy)

    def close(self) -> None:
        """See `api.EventSource`."""
        self._listener.close()
