"""Chart values that apply without a restart: the option that names them, and their files.

gossip and npc follow a ConfigMap, and each keeps the last good values of its keys in its state
directory. The router has no access to the API server, so gossip leaves it a copy beside its socket.
"""

from __future__ import annotations

import asyncio
import json
import logging
import re
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from weave_model.options import option
from weave_runtime.filesystem.files import replace_file
from weave_runtime.tasks.pulse import pulse

# Another form needs another name.
NAME = "settings-1.json"
# The init container gives the router's copy this name.
FORMER = f"{NAME}.former"
EGRESS, NAME_SERVERS, STAGING, RECORD = "egress", "nameServers", "staging", "record"
# gossip starts at the same time.
_RETRY_S = 0.1
# Then gossip may be unable to start, and running pods need the router all the same.
_PATIENCE_S = 15.0
# Nodes take a change within this time of each other.
_FOLLOW_S = 1.0

log = logging.getLogger(__name__)


def _parse_place(text: str) -> str:
    if text and not re.fullmatch("[a-z0-9-]+/[a-z0-9.-]+", text):
        raise ValueError("expected a ConfigMap as namespace/name")
    return text


@dataclass(frozen=True, kw_only=True)
class LiveOptions:
    """The option of the services that take such values."""

    live_settings: str = option(
        "",
        parse=_parse_place,
        chart="",
        harmless=True,
        help="on Kubernetes, the ConfigMap (namespace/name) with the values of egress, "
        "name-servers, staging and record; it decides on those that have their defaults here",
    )


@dataclass(frozen=True, slots=True)
class Settings:
    """Each value has the text of its option's variable."""

    values: Mapping[str, str] = field(default_factory=dict)
    # The latest resource version of the ConfigMap in which all of them were good.
    version: int = 0


def items(text: str) -> list[str]:
    """The elements of a value that is a list."""
    return text.replace(",", " ").split()


def for_router(run_dir: Path) -> Path:
    """The folder of the copy."""
    return run_dir / "gossip"


def write(folder: Path, settings: Settings) -> None:
    """Replaces the file if its content differs. Raises OSError."""
    if settings != read(folder):
        content = {"version": settings.version, "values": dict(settings.values)}
        replace_file(folder / NAME, json.dumps(content).encode(), 0o644)


def read(folder: Path, name: str = NAME) -> Settings:
    """Empty without a readable file."""
    try:
        content = json.loads((folder / name).read_bytes())
        values = {key: text for key, text in content["values"].items() if isinstance(text, str)}
        return Settings(values, int(content["version"]))
    except OSError, ValueError, KeyError, TypeError, AttributeError:
        return Settings()


async def copies(run_dir: Path) -> AsyncIterator[Settings]:
    """The router's copy as soon as there is one, and after each change."""
    known, folder = Settings(), for_router(run_dir)
    if not read(folder).values:
        log.info("waiting for gossip to read the value egress")
    end_s = asyncio.get_running_loop().time() + _PATIENCE_S
    while True:
        found = read(folder)
        if not (found.values or known.values) and asyncio.get_running_loop().time() >= end_s:
            found = read(folder, FORMER)
        if found.values and found != known:
            known = found
            yield found
        await (pulse(_FOLLOW_S) if known.values else asyncio.sleep(_RETRY_S))
