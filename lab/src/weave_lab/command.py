"""Runs programs and waits for them, always with a time limit."""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Iterator, Mapping, Sequence

from weave_lab.errors import CommandFailed, LabError

# All programs of the lab end within milliseconds, but a loaded machine is slower.
DEFAULT_TIMEOUT_S = 30.0
# An emulated machine needs a multiple of all times.
SLOWNESS = int(os.environ.get("LAB_SLOWNESS", "1"))
# The services have users of their own, and must be able to read what the lab has created.
_UMASK = 0o022


@contextlib.contextmanager
def usual_umask() -> Iterator[None]:
    """Gives this process, and the programs that it starts meanwhile, the umask of a lab."""
    before = os.umask(_UMASK)
    try:
        yield
    finally:
        os.umask(before)


def run(
    argv: Sequence[str],
    *,
    stdin: str | None = None,
    timeout_s: float = DEFAULT_TIMEOUT_S,
    environment: Mapping[str, str] | None = None,
) -> subprocess.CompletedProcess[str]:
    """Runs a program and returns the result, even after a failure.

    Raises CommandFailed only if the time limit passes, and LabError if the program does not exist.
    """
    try:
        return subprocess.run(
            list(argv),
            input=stdin if stdin is not None else "",
            capture_output=True,
            text=True,
            errors="replace",
            timeout=timeout_s * SLOWNESS,
            env=None if environment is None else dict(environment),
            check=False,
            umask=_UMASK,
        )
    except subprocess.TimeoutExpired as error:
        raise CommandFailed(argv, None, _text(error.stderr)) from error
    except FileNotFoundError as error:
        raise LabError(f"the program `{argv[0]}` is missing; `make system` installs it") from error


def check(
    argv: Sequence[str], *, stdin: str | None = None, timeout_s: float = DEFAULT_TIMEOUT_S
) -> str:
    """Runs a program and returns its standard output. Raises
    CommandFailed if it fails."""
    done = run(argv, stdin=stdin, timeout_s=timeout_s)
    if done.returncode != 0:
        raise CommandFailed(argv, done.returncode, done.stderr or done.stdout)
    return done.stdout


def _text(output: bytes | str | None) -> str:
    if isinstance(output, bytes):
        return output.decode(errors="replace")
    return output or ""
