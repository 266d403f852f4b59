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
from weave_runtime.files import replace_file

NAME = "problems-1.json"


def write(folder: Path, problems: Sequence[Problem]) -> None:
    """Without problems it removes the file. A failure is ignored, because the log has them, too."""
    with suppress(OSError):
        if not problems:
            (folder / NAME).unlink(missing_ok=True)
        elif folder.is_dir():
            replace_file(folder / NAME, json.dumps(list(map(asdict, problems))).encode(), 0o644)


def read(folder: Path) -> list[Problem]:
    """Empty without a readable file."""
    try:
        return [
            Problem(**each | {"severity": Severity(each["severity"])})
            for each in json.loads((folder / NAME).read_bytes())
        ]
    except (OSError, ValueError, KeyError, TypeError):
        return []
