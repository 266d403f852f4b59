"""Decides whether an ADD would succeed now, for STATUS, the conflist, probes and status."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

from weave_cni_shim.host.install import Conflist
from weave_cni_shim.host.precedence import Precedence
from weave_cni_shim.host.publication import Publication
from weave_cni_shim.readiness.needs import Needs
from weave_cni_shim.readiness.readiness_log import ReadinessLog
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

# The interval of checks on this host while all is well.
PERIOD_READY_S = 5.0
# The services are asked less often, because each question wakes the threads of three processes for
# seconds. A service that is no longer ready causes a check itself (`request_check`), but a service
# that hangs does not.
PERIODS_PER_QUESTION = 6
# Operators wait for a node to become ready.
PERIOD_NOT_READY_S = 0.25
# STATUS waits so long before it fails. A service restarts in less than this time.
PATIENCE_S = 3.0
_STARTING = "starting"


class Readiness:
    """Asks the services that an ADD needs, and writes the conflist when an ADD would succeed.

    The conflist then stays until `end`. Without it a kubelet is not ready, or gives new pods to
    another network. `on_ready` is called each time an ADD becomes possible.

    During a planned restart (`await_services`) STATUS succeeds.

    `precedence`: a configuration that runtimes read before ours is also a reason for not being
    ready. The conflist stays, because an ADD that reaches us succeeds.

    A shortage of addresses is reported, but the node stays ready. Otherwise the runtime would
    report the node as not ready, and running pods would leave their Services.
    """

    def __init__(
        self,
        needs: Needs,
        conflist: Conflist,
        *,
        on_ready: Callable[[], None] = lambda: None,
        precedence: Precedence | None = None,
        patience_s: float = PATIENCE_S,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._needs = needs
        self._check = Retried("check whether an ADD would succeed")
        self._publication = Publication(conflist)
        self._on_ready = on_ready
        self._precedence = precedence or Precedence(conflist.path)
        self._patience_s = patience_s
        self._clock = clock
        self._check_requested = asyncio.Event()
        self._last = [_STARTING]
        # The time since which there are reasons, or since which there are none.
        self._since = clock()
        # The end of the time for a planned restart.
        self._restart_until = clock()
        self._ended = ""

    @property
    def last(self) -> list[str]:
        """The reasons as of the last check."""
        return self._last

    @property
    def shortage(self) -> str:
        """The reason why an ADD would find no address although the node is ready."""
        return "" if self._last else self._needs.shortage()

    @property
    def is_published(self) -> bool:
        """Whether runtimes use this network, perhaps although a service has just stopped."""
        return not self._ended and not self._publication.problem and not self.has_lasting_fault

    @property
    def has_lasting_fault(self) -> bool:
        """Whether the node was not ready for longer than a restart takes, as of the last check."""
        has_fault = self._last not in ([], [_STARTING])
        return has_fault and self._clock() - self._since >= self._patience_s

    def await_services(self, for_s: float) -> None:
        """Allows a planned restart for this time: STATUS succeeds."""
        self._restart_until = self._clock() + for_s

    def request_check(self) -> None:
        """Requests a check at once, because something failed or changed."""
        self._check_requested.set()

    async def reasons(self) -> list[str]:
        """The reasons why new pods would not get this network now, one sentence
        each. Empty: they would."""
        return self._concluded(await self._failures())

    async def lasting_reasons(self) -> list[str]:
        """Like `reasons`, but gives a service that restarts `patience_s` to return."""
        while (reasons := await self.reasons()) and not self._ended:
            if self._is_restarting:
                return []
            if self.has_lasting_fault:
                break
            await asyncio.sleep(PERIOD_NOT_READY_S)
        return reasons

    async def end(self, reason: str) -> None:
        """Ends all ADDs for this reason. When this returns, the conflist is gone."""
        self._ended = reason
        await self._publication.end()
        self.request_check()

    async def run(self) -> None:
        """Keeps the conflist up to date forever."""
        changes = ReadinessLog(self._clock)
        # The number of periods since the services were asked.
        periods = 0
        while True:
            periods = 0 if self._check_requested.is_set() else (periods + 1) % PERIODS_PER_QUESTION
            self._check_requested.clear()
            is_local = periods > 0 and changes.says_ready
            failures = await self._failures(is_local=is_local)
            await (self._publication.keep() if failures else self._publication.publish())
            if changes.tell(self._concluded(failures)):
                self._on_ready()
            changes.tell_shortage(self.shortage, is_ready=not self._last)
            period_s = (
                PERIOD_NOT_READY_S if failures or self._publication.problem else PERIOD_READY_S
            )
            await is_set_within(self._check_requested, period_s)

    @property
    def _is_restarting(self) -> bool:
        """Whether a planned restart may still be in progress."""
        return self._clock() < self._restart_until

    async def _failures(self, *, is_local: bool = False) -> list[str]:
        """The reasons why an ADD that reaches us would fail. `is_local`: asks no service."""
        if self._ended:
            return [self._ended]
        failures = []
        with self._check.attempt():
            failures = await self._needs.failures(is_local=is_local)
        return [self._check.failure] if self._check.failure else failures

    def _concluded(self, failures: list[str]) -> list[str]:
        """All reasons: the failures, and those why runtimes do not use our conflist. Stores them
        as the result of the last check."""
        if not self._ended:
            # While an ADD would fail, the conflist need not be there.
            others = [
                "" if failures else self._publication.problem,
                self._precedence.why_not_first(),
            ]
            failures = [*failures, *filter(None, others)]
        if bool(failures) is not bool(self._last):
            self._since = self._clock()
        self._last = failures
        return failures
