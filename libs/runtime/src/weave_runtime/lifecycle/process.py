"""Runs a service process: logs, signals, background tasks and exit status."""

from __future__ import annotations

import asyncio
import contextlib
import faulthandler
import gc
import logging
import os
import resource
import signal
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from weave_model.errors import DomainError
from weave_model.problem import Problem, Severity
from weave_model.version import VERSION
from weave_runtime.configuration.config import describe
from weave_runtime.lifecycle import memory
from weave_runtime.lifecycle.core_dumps import forbid_core_dumps
from weave_runtime.lifecycle.options import CommonOptions
from weave_runtime.observability import exports, logs
from weave_runtime.problems import problem_file
from weave_runtime.problems.problem_list import one_line, read_log, remedy_for
from weave_runtime.tasks.cancelling import cancel_until_done

C = TypeVar("C", bound=CommonOptions)

GRACE_S = 10.0
# How long tasks and exporters may take after the grace period before the process is killed.
_LAST_RESORT_S = 5

log = logging.getLogger(__name__)


class Supervisor:
    """Owns the background tasks of a service. If one fails, the service stops.

    `tell` gets the reason of the first failure, and an empty text when the service is set up.
    """

    def __init__(self, tell: Callable[[str], None] = lambda _: None) -> None:
        self._tell = tell
        self._tasks: set[asyncio.Task[Any]] = set()
        self._stop = asyncio.Event()
        self.has_failed = False
        # Set when the service is running. From then on it stops by itself when it is asked to.
        self.is_set_up = False

    def start(self, name: str, work: Coroutine[Any, Any, object]) -> None:
        """Runs `work` in the background. If it raises, the service stops with exit status 1.

        While the service stops, an error of `work` is normal, because its channels are closed.
        After a cancellation it has 3 s to end.
        """
        task = asyncio.create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._done)

    def stop(self) -> None:
        """Asks the service to stop. Idempotent."""
        self._stop.set()

    async def stopped(self) -> None:
        """Waits until the service must stop. Call it when the service is running."""
        self.is_set_up = True
        if not self.has_failed:
            self._tell("")
        await self._stop.wait()

    async def asked_to_stop(self) -> None:
        """Waits until the service must stop, also during its start."""
        await self._stop.wait()

    def fail(self, what: str, error: BaseException) -> None:
        """Logs the reason and stops the service with exit status 1."""
        reason = str(error) or type(error).__name__
        if not self.has_failed:
            self._tell(f"{what}: {reason}")
        self.has_failed = True
        trace = None if isinstance(error, DomainError) else error
        log.critical("%s: %s", what, reason, exc_info=trace)
        self.stop()

    async def close(self) -> None:
        """Cancels all tasks and waits for them."""
        while self._tasks:
            await cancel_until_done(*self._tasks)
            # Callbacks remove finished tasks from the list and may start others.
            await asyncio.sleep(0)

    def _done(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if task.cancelled() or not (error := task.exception()):
            return
        if self._stop.is_set():
            log.info("ended while stopping", extra={"task": task.get_name(), "reason": str(error)})
        else:
            self.fail(f"background task {task.get_name()} failed", error)


def run(
    main: Callable[[C, Supervisor], Coroutine[Any, Any, None]],
    config: C,
    *,
    service: str,
    grace_s: float = GRACE_S,
    has_fast_loop: bool = False,
) -> int:
    """Runs a service until it stops. Returns the exit status.

    `main` creates the service, waits for `supervisor.stopped()` and cleans up. SIGTERM and SIGINT
    ask it to stop within `grace_s`. During the start they cancel `main`, because it may wait for
    something that never comes. A second signal ends the process at once.

    `has_fast_loop`: the event loop of uvloop, for services that pods wait for (docs/adr/0003).
    """
    logs.set_up(service, logging.getLevelName(config.log_level.name), config.log_format.value)
    log.info("weave-net %s, version %s", service, VERSION)
    log.info("Command line options: %s", describe(config))
    for note in config.notes:
        log.warning("%s", note)
    raise_file_limit()
    forbid_core_dumps()
    faulthandler.enable()
    memory.share_one_heap()
    # The garbage collector need not look at the modules. Each time it would stop the service for
    # 10 to 100 ms.
    gc.freeze()
    end_exports = exports.start(
        config.otlp_endpoint, service, config.otlp_signals, config.http_addr
    )
    tell = partial(_leave_reason, service, config.socket_path.parent)
    try:
        with asyncio.Runner(debug=False, loop_factory=_loop_factory(has_fast_loop)) as runner:
            return runner.run(_supervise(main, config, grace_s, tell))
    finally:
        end_exports()
        faulthandler.cancel_dump_traceback_later()


def _leave_reason(service: str, folder: Path, reason: str) -> None:
    if reason:
        cause = one_line(f"{service} has exited: {reason}")
        usual = f"Remove that cause, so that its next start succeeds. {read_log(service)}"
        remedy = remedy_for(cause, usual)
        problem_file.write_exit(folder, Problem(service, "exited", Severity.ERROR, cause, remedy))
    else:
        problem_file.write(folder, [])


def _loop_factory(is_fast: bool) -> Callable[[], asyncio.AbstractEventLoop] | None:
    """None: the event loop of asyncio."""
    if not is_fast:
        return None
    # The other services need not have it in memory.
    import uvloop

    return uvloop.new_event_loop


def raise_file_limit() -> None:
    """Raises the limit of open files to that of the host. The default is often only 1024."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == hard:
        return
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    except (OSError, ValueError) as error:
        log.warning("limit of open files stays at %s: %s", soft, error)


async def _supervise(
    main: Callable[[C, Supervisor], Coroutine[Any, Any, None]],
    config: C,
    grace_s: float,
    tell: Callable[[str], None],
) -> int:
    supervisor = Supervisor(tell)
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(_log_lost_error)
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, _on_signal, supervisor, number, grace_s)
    supervisor.start("memory", memory.keep_trimmed())
    body = asyncio.create_task(main(config, supervisor))
    stop = asyncio.create_task(supervisor.asked_to_stop())
    try:
        await asyncio.wait({body, stop}, return_when=asyncio.FIRST_COMPLETED)
        _limit_stop(grace_s)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(grace_s):
                if not supervisor.is_set_up:
                    await cancel_until_done(body)
                await asyncio.wait({body})
        if not body.done():
            supervisor.fail("stopping failed", TimeoutError(f"not done within {grace_s:g} s"))
            body.cancel()
            await asyncio.wait({body})
        elif not body.cancelled() and (error := body.exception()):
            supervisor.fail("cannot continue", error)
    finally:
        stop.cancel()
        await supervisor.close()
    return int(supervisor.has_failed)


def _limit_stop(grace_s: float) -> None:
    # Ends a process with a blocked event loop and prints where it hangs. SIGALRM would not work:
    # the kernel ignores the default action of signals for the first process of a container.
    faulthandler.dump_traceback_later(grace_s + _LAST_RESORT_S, exit=True)


def _on_signal(supervisor: Supervisor, number: signal.Signals, grace_s: float) -> None:
    _limit_stop(grace_s)
    loop = asyncio.get_running_loop()
    for each in (signal.SIGTERM, signal.SIGINT):
        loop.remove_signal_handler(each)
        signal.signal(each, lambda *_: os._exit(128 + number))
    log.info("stopping", extra={"signal": number.name})
    supervisor.stop()


def _log_lost_error(_loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    log.error("%s", context["message"], exc_info=context.get("exception"))
