"""The checks of `weave launch`, and `weave stop`. The module __main__ continues from here."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from typing import NoReturn

from weave_cli.console import terminal
from weave_cli.console.failure import Failure
from weave_cli.launch import adoption, checks, lock, mesh_secret, old_host, service, settings, units


@contextlib.contextmanager
def plain_errors() -> Iterator[None]:
    """Turns an error of the system into one line."""
    try:
        yield
    except OSError as error:
        raise Failure(str(error)) from error


def launch(
    variables: dict[str, str],
    *,
    adopts: bool,
    in_foreground: bool,
    is_dry_run: bool,
    wants_open: bool,
) -> str:
    """Changes nothing until all checks have passed. Only a dry run returns, with its last line.

    Raises Failure.
    """
    os.umask(0o022)
    checks.installation(variables)
    lock.take()
    ours_run = bool(units.in_state())
    checks.no_other_owner(ours_run=ours_run)
    if ours_run:
        checks.skips_no_release()
    if in_foreground and ours_run:
        raise Failure("the services already run as systemd units; `weave stop` ends them")
    if not in_foreground and not units.has_systemd():
        raise Failure("systemd does not run on this host: add --foreground")
    replaces = adoption.is_before_start() or (adopts and not settings.FILE.exists())
    if adopts and not replaces and not adoption.FILE.exists():
        _explain_nothing_to_adopt()
    report = old_host.ask("report") if replaces else None
    if report:
        variables = old_host.with_its_options(report, variables)
    elif replaces and not adoption.is_before_start():
        raise Failure(f"--adopt: Weave Net does not answer at {old_host.ADDRESS}; start it first")
    kept = settings.load() if settings.FILE.exists() else None
    has_state = any((settings.FOLDER.parent / "router").glob("*"))
    variables = mesh_secret.decide(
        variables, kept, has_run=has_state or replaces, wants_open=wants_open
    )
    checks.options(variables)
    checks.kernel()
    if not (ours_run or replaces):
        checks.free_ports(variables)
    if has_state:
        checks.change(variables if kept is None else kept, variables)
    else:
        checks.free_range(variables)
    found = adoption.inspect(report, variables) if replaces else None
    if not is_dry_run:
        if found:
            adoption.save(*found)
        settings.save(variables)
        mesh_secret.write_copy(variables)
        continue_with("start", *["--foreground"] * in_foreground)
    return settings.with_warnings(variables, "all checks have passed; nothing was changed")


def _explain_nothing_to_adopt() -> None:
    if old_host.has_devices():
        raise Failure(
            "--adopt: an earlier `weave launch` has left its state here, beside Weave Net."
            " First run `weave stop` and `weave reset --files --force`"
        )
    terminal.warn("WARNING: --adopt has no effect, because Weave Net is not on this host")


def continue_with(*words: str) -> NoReturn:
    """Replaces this process by one that has the kept base port, and no secret in its arguments."""
    argv = [*service.PYTHON, "weave_cli.launch", *words]
    os.execve(argv[0], argv, settings.environment(settings.load()))  # noqa: S606


def stop() -> None:
    """Ends the services. Devices, routes and state stay. Idempotent."""
    lock.take_over()
    units.stop()
    if not settings.FILE.exists():
        checks.no_other_owner(ours_run=False)
