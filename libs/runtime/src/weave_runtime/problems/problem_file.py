"""The problems of a service that does not serve: it waits before its start, or it has exited.

They are in a file beside the service's socket, so whoever may ask the service can read them.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path

from weave_model.problem import Problem, Severity

NAME = "problems-1.json"
# The kubelet copies this file into the status of a container that has exited.
TERMINATION_LOG = Path("/dev/termination-log")


def write(folder: Path, problems: Sequence[Problem]) -> None:
    """Without problems it removes the file. A failure is ignored, because the log has them, too."""
    with suppress(OSError):
        if not problems:
            (folder / NAME).unlink(missing_ok=True)
        elif folder.is_dir():
            # filesystem/files.py is only for Linux, but `kubectl weave` imports this module.
            temporary = folder / f".{NAME}.tmp"
            temporary.write_text(json.dumps(list(map(asdict, problems))))
            temporary.chmod(0o644)
            temporary.replace(folder / NAME)


def write_exit(folder: Path, problem: Problem) -> None:
    """Leaves the reason why this process exits, also for the kubelet."""
    write(folder, [problem])
    with suppress(OSError):
        if TERMINATION_LOG.is_file():
            TERMINATION_LOG.write_bytes(problem.cause.encode(errors="replace"))


def read(folder: Path) -> list[Problem]:
    """Empty without a readable file."""
    try:
        return [
            Problem(**each | {"severity": Severity(each["severity"])})
            for each in json.loads((folder / NAME).read_bytes())
        ]
    except OSError, ValueError, KeyError, TypeError:
        return []
