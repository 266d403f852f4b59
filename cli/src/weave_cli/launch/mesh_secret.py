"""The secret of a launch. A host begins to run without one only if the user asks for that."""

from __future__ import annotations

import secrets
import socket
from collections.abc import Mapping

from weave_cli.console.failure import Failure, Unusable
from weave_cli.launch import settings
from weave_runtime.filesystem.files import replace_file

# The user takes it to the next host. The services read the kept variables instead.
COPY = settings.FOLDER / "secret"
_NAME = "WEAVE_PASSWORD"
_OPTIONAL = "WEAVE_PASSWORD_OPTIONAL"


def decide(
    variables: Mapping[str, str],
    kept: Mapping[str, str] | None,
    *,
    has_run: bool,
    wants_open: bool,
) -> dict[str, str]:
    """The variables, with a new secret for the first host of a mesh. Raises Failure.

    `kept` is None at the first launch. `has_run`: weave-net or Weave Net has run here before, so
    other hosts may dial this one.
    """
    if _NAME in variables:
        if wants_open:
            raise Unusable(
                f"--open-mesh has no effect beside a secret: omit it, or add `--unset {_NAME}`"
            )
        return {**variables}
    if wants_open or (kept is not None and _is_open(kept)):
        return {**variables}
    if kept is not None or has_run or _has_peers(variables) or _OPTIONAL in variables:
        raise Failure(
            "without a secret, any host could join and reach all containers.\n"
            "  Give all hosts the same one with --password-file FILE."
            f" A launched host has its secret in {COPY}.\n"
            "  To run without a secret, add --open-mesh."
        )
    return {**variables, _NAME: secrets.token_hex(24)}


def write_copy(variables: Mapping[str, str]) -> None:
    """Makes the copy agree with the variables. Raises OSError."""
    if _NAME in variables:
        replace_file(COPY, f"{variables[_NAME]}\n".encode())
    else:
        COPY.unlink(missing_ok=True)


def how_to_join(variables: Mapping[str, str]) -> str:
    """The command for the next host. Empty if this host has peers or no secret."""
    if _NAME not in variables or _has_peers(variables):
        return ""
    host = socket.gethostname()
    return (
        "Only hosts with the secret of this one can join. On the next host, run this as root,"
        " with the same range and port:\n"
        f"  ssh {host} cat {COPY} | weave launch --password-file /dev/stdin {host}"
    )


def _is_open(kept: Mapping[str, str]) -> bool:
    return _NAME not in kept or settings.is_on(kept, _OPTIONAL, default=False)


def _has_peers(variables: Mapping[str, str]) -> bool:
    return bool(variables.get("KUBE_PEERS", "").replace(",", " ").split())
