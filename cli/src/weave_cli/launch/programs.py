"""Runs programs of the host."""

from __future__ import annotations

import json
import os
import subprocess
from typing import Any

from weave_cli.console.failure import Failure

_TIMEOUT_S = 120
_ABSENT = ("no such", "not found", "does not exist", "connect to the docker")
# The user's context may be the daemon of another host.
_LOCAL = {"DOCKER_HOST": "unix:///run/docker.sock", "DOCKER_CONTEXT": "", "DOCKER_TLS_VERIFY": ""}


def run(*argv: str) -> str:
    """The output. Raises Failure."""
    try:
        done = subprocess.run(
            argv,
            env=os.environ | _LOCAL,
            capture_output=True,
            text=True,
            check=True,
            timeout=_TIMEOUT_S,
        )
    except (OSError, subprocess.SubprocessError) as error:
        said = str(getattr(error, "stderr", "") or error).strip()
        raise Failure(f"`{' '.join(argv)}` failed: {said}") from error
    return done.stdout


def listing(*argv: str) -> list[Any]:
    """The list that a program prints as JSON. Empty if the object or Docker is not there."""
    try:
        return list(json.loads(run(*argv)))
    except Failure as failure:
        if any(words in str(failure).lower() for words in _ABSENT):
            return []
        raise
