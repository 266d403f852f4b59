"""Decides whether a variable of the first release still means what it meant then.

Then each service had its own environment, with the same names. Later releases ignored these names,
or gave them to one service, so that all can share an environment. Both kinds of setup must work.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

# No two services can have one value, so an environment where one of these applies is not shared.
_OF_ONE_SERVICE = {"WEAVE_STATE_DIR": "state_dir", "WEAVE_SOCKET_PATH": "socket_path"}
_OWNERS = {"WEAVE_HTTP_ADDR": "the router", "WEAVE_METRICS_ADDR": "gossip and ipam"}


class Obstacle(NamedTuple):
    """Why a variable has no effect, and the level for the log."""

    reason: str
    level: int = logging.WARNING


def obstacle(
    variable: str, option: str, environ: Mapping[str, str], unset: Mapping[str, Any]
) -> Obstacle | None:
    """None: the variable sets the option. `unset`: the options without a value, with defaults."""
    is_own = any(environ.get(name) and sets in unset for name, sets in _OF_ONE_SERVICE.items())
    is_shared = variable in _OWNERS and not is_own
    # No other service can have the default port of this one.
    if is_shared and _port(environ[variable]) != _port(unset.get(option, "")):
        return Obstacle(f"it belongs to {_OWNERS[variable]}", logging.INFO)
    if option not in unset:
        return Obstacle("the flag or the new name has priority")
    former, default = environ.get("WEAVE_STATE_DIR"), unset.get("state_dir")
    if former and default and _has_files(default) and Path(former).resolve() != default.resolve():
        return Obstacle(f"this service has run without WEAVE_STATE_DIR, and has state in {default}")
    return None


def _port(address: str) -> str:
    return address.rpartition(":")[2]


def _has_files(folder: Path) -> bool:
    try:
        return any(folder.iterdir())
    except OSError:
        # The service cannot have used it.
        return False
