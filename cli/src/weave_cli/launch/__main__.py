"""The second half of `weave launch` and `weave reset`, which runs with the kept variables."""

from __future__ import annotations

import contextlib
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Iterator
from pathlib import Path

from weave_cli.actions import commands, host, leftovers
from weave_cli.console import terminal
from weave_cli.console.failure import Failure
from weave_cli.launch import (
    adoption,
    checks,
    children,
    command,
    host_settings,
    lock,
    mesh_secret,
    refusals,
    service,
    settings,
    units,
)
from weave_cli.launch.programs import listing
from weave_client import RUN_DIR, Node, ServiceError

_START_S = 120.0
_PEERS_S = 20.0


def _start(node: Node, *, in_foreground: bool) -> None:
    adoption.remove_weave_net()
    if not in_foreground:
        log = "`journalctl -u 'weave@*'`"
        units.start(lambda: _wait(lambda: units.in_state("auto-restart,failed"), log))
        _finish(node)
        _report(node, "`weave status` shows its peers")
        return
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    with children.running() as failed:
        _wait(failed.copy, "the log above")
        # The other containers need the services.
        with _step(force=True), adoption.resumable():
            _finish(node)
        with _step(force=True):
            _report(node, "`weave stop` ends it")
        while True:
            time.sleep(1)


def _wait(failed: Callable[[], Collection[str]], log: str) -> None:
    """Waits for the sockets, and not for peers: they may be launched later."""
    deadline = time.monotonic() + _START_S
    while True:
        absent = {*service.FOLDERS.values()} - {*leftovers.running(Path(RUN_DIR))}
        # A service opens its socket before it has looked at the host.
        time.sleep(0.2 if absent else 1)
        if names := failed() or (absent if time.monotonic() > deadline else ()):
            raise Failure(f"{', '.join(sorted(names))} did not start; {log} has the reason")
        if not absent:
            return


def _finish(node: Node) -> None:
    adoption.attach(node)
    # The user's next command is `docker run`.
    deadline = time.monotonic() + _PEERS_S
    uses_docker = settings.is_on(settings.load(), "WEAVE_DOCKER")
    if uses_docker and listing("docker", "network", "inspect", "none"):
        while not listing("docker", "network", "inspect", "weave"):
            if time.monotonic() > deadline:
                terminal.warn("Docker has no network weave yet; see `weave status`")
                return
            time.sleep(0.2)


def _report(node: Node, advice: str) -> None:
    variables = settings.load()
    host_settings.report(node)
    try:
        refusals.report(node, variables)
    except Failure as failure:
        lines = [str(failure), *settings.protections_off(variables)]
        raise Failure("\nWARNING: ".join(lines)) from failure
    if steps := mesh_secret.how_to_join(variables):
        terminal.say(steps)
    terminal.say(settings.last_line(variables, advice))


def _reset(node: Node, *, force: bool) -> None:
    ours_run = lock.holder() is not None or bool(units.in_state())
    checks.no_other_owner(ours_run=ours_run)
    if adoption.is_before_start():
        if not force:
            raise Failure("an adoption has begun: `weave launch` continues it, --force forgets it")
        command.stop()
        shutil.rmtree(settings.FOLDER)
        return
    with contextlib.ExitStack() as stack:
        if not ours_run:
            # Only the services can hand the addresses over and clean the kernel.
            lock.take()
            failed = stack.enter_context(children.running(subprocess.DEVNULL))
            with _step(force=force):
                _wait(failed.copy, "`weave launch --foreground`")
                _wait_for_a_peer(node)
        with _step(force=force):
            # Docker's network goes only after the step that may refuse the reset.
            after_leave = _step(force=force)(lambda: host.reset(node))
            said = commands.reset(node, force=force, after_leave=after_leave)
            # Its last line asks for the steps that follow here.
            terminal.say(said.rpartition("\n")[0])
    command.stop()
    units.remove()
    terminal.say(leftovers.remove(leftovers.Places(Path(RUN_DIR)), force=force))


def _wait_for_a_peer(node: Node) -> None:
    deadline = time.monotonic() + _PEERS_S
    while time.monotonic() < deadline and sum(peer.is_reachable for peer in node.peers()) < 2:
        time.sleep(0.2)


@contextlib.contextmanager
def _step(*, force: bool) -> Iterator[None]:
    try:
        yield
    except (Failure, ServiceError) as error:
        if not force:
            raise
        terminal.warn(f"ERROR: {error}")


if __name__ == "__main__":
    try:
        with command.plain_errors(), Node(RUN_DIR) as local:
            if sys.argv[1] == "reset":
                _reset(local, force="--force" in sys.argv)
            else:
                with adoption.resumable():
                    _start(local, in_foreground="--foreground" in sys.argv)
    except (Failure, ServiceError) as failure:
        sys.exit(f"ERROR: {failure}")
    except KeyboardInterrupt:
        sys.exit(130)
