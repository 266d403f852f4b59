"""The line of JSON with which a page tells `kubectl weave web` its address."""

from __future__ import annotations

import contextlib
import json
from urllib.parse import SplitResult, urlsplit


def announcement(port: int, key: str) -> str:
    """The key is part of a URL, because a report hides it there."""
    return json.dumps({"url": f"http://127.0.0.1:{port}/{key}/"})


def announced(lines: str) -> SplitResult | None:
    """The address in these lines, if one of them is an announcement."""
    for line in lines.splitlines():
        with contextlib.suppress(ValueError, KeyError, TypeError):
            return urlsplit(str(json.loads(line)["url"]))
    return None
