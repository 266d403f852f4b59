"""The variables that `weave launch` keeps for the services. Only root can read them."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from weave_cli.console.failure import Failure
from weave_model.usable import DEFAULT_RANGE
from weave_runtime import compiled
from weave_runtime.configuration.option_values import parse_bool
from weave_runtime.configuration.variable_names import ALL, SECRETS
from weave_runtime.filesystem.files import replace_file, sync_folder

FOLDER = Path("/var/lib/weave/launch")
FILE = FOLDER / "variables-1.json"
# While it exists, ipam allocates nothing.
HOLD = FOLDER / "hold"
_ROUTER_HTTP = "127.0.0.1:6779"


def is_option(name: str) -> bool:
    """Whether a variable is meant for the services."""
    # A plain host has no npc.
    is_known = name in ALL and name != "EXPECT_NPC"
    return is_known or name.startswith(("WEAVE_", "IPALLOC_", "OTEL_"))


def as_read(variables: Mapping[str, str]) -> dict[str, str]:
    """The values as the services read them: without the end of a line from a file."""
    return {name: text.rstrip("\r\n") for name, text in variables.items()}


def choice(variables: Mapping[str, str], name: str, default: str = "") -> str:
    """The value of a variable that takes one of some words, in any case."""
    return as_read(variables).get(name, "").lower() or default


def is_on(variables: Mapping[str, str], name: str, *, default: bool = True) -> bool:
    """The value of a switch. Raises ValueError unless the services have checked it."""
    return parse_bool(choice(variables, name, str(default)))


def load(path: Path = FILE) -> dict[str, Any]:
    """The content of a file, empty if there is none. Raises Failure and OSError."""
    try:
        return {**json.loads(path.read_bytes())}
    except FileNotFoundError:
        return {}
    except ValueError, TypeError:
        raise Failure(f"{path} is damaged: repair or delete it") from None


def save(content: Mapping[str, Any], path: Path = FILE) -> None:
    """Returns when the file is on the disk. Raises OSError."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    replace_file(path, json.dumps(content, indent=2, sort_keys=True).encode() + b"\n")
    sync_folder(path.parent)


def environment(variables: Mapping[str, str], service: str = "") -> dict[str, str]:
    """The environment of a process. Only gossip and the router get the secret."""
    router = variables.get("WEAVE_HTTP_ADDR", _ROUTER_HTTP)
    host = variables.get("WEAVE_HOST_HTTP_ADDR", "127.0.0.1:6780")
    others = "gossip=127.0.0.1:6786,ipam=127.0.0.1:6787,cni-shim=127.0.0.1:6788"
    has_secret = service in ("gossip", "router")
    return {
        **{name: text for name, text in os.environ.items() if not is_option(name)},
        "PYTHONUTF8": "1",
        "WEAVE_EXECUTABLE": str(compiled.find("weave-net")),
        "WEAVE_PROGRAMS": str(compiled.find("flow_cache.o")),
        "WEAVE_SLEEVE_SOCKET": "/run/weave/sleeve.sock",
        # Without it, gossip would link to a host with any range.
        "IPALLOC_RANGE": str(DEFAULT_RANGE),
        "WEAVE_HOLD_FILE": str(HOLD),
        "WEAVE_HTTP_ADDR": router,
        "WEAVE_PUBLISHED_ONLY": "true",
        "WEAVE_METRICS_OF": f"{others},router={router}" + (host and f",host={host}"),
        "WEAVE_HOST_HTTP_ADDR": host,
        **{name: text for name, text in variables.items() if has_secret or not _is_secret(name)},
    }


def last_line(variables: Mapping[str, str], advice: str) -> str:
    """What a launch says at its end, with each protection that is off. `variables` are checked."""
    return with_warnings(variables, f"weave-net is running; {advice}")


def with_warnings(variables: Mapping[str, str], text: str) -> str:
    """The text, and each protection that is off. `variables` are checked."""
    return ". WARNING: ".join([text, *protections_off(variables)])


def protections_off(variables: Mapping[str, str]) -> list[str]:
    """One sentence for each. `variables` are checked."""
    off = []
    has_secret = "WEAVE_PASSWORD" in variables
    is_plain = choice(variables, "WEAVE_ENCRYPTION", "on" if has_secret else "off") == "off"
    if not has_secret:
        off.append(
            f"there is no secret: any host can join{', and nothing is encrypted' * is_plain}"
        )
    elif is_on(variables, "WEAVE_PASSWORD_OPTIONAL", default=False):
        off.append("the secret is optional: any host can join")
    if has_secret and is_plain:
        off.append("with WEAVE_ENCRYPTION=off, packets of containers are not encrypted")
    if not is_on(variables, "WEAVE_PUBLISHED_ONLY"):
        off.append("other networks reach all ports of containers")
    return off


def _is_secret(name: str) -> bool:
    # A misspelt name may hold the secret, too.
    return name in SECRETS or "PASSWORD" in name
