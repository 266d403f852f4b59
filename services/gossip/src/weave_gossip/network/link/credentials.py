"""Derives from a shared secret what a peer needs for TLS: key id, authority and certificate. The
router gets another value for WireGuard."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from dataclasses import dataclass, field

from weave_gossip.network.link.secret import derive_key
from weave_model.errors import StartError


@dataclass(frozen=True, slots=True)
class Credentials:
    """The credentials of one secret. `chain` contains a private key. It and `pair_value` are never
    logged."""

    key_id: bytes
    authority: str
    chain: str = field(repr=False)
    # Routers derive the pre-shared keys of WireGuard from it.
    pair_value: bytes = field(repr=False)


def make_credentials(secret: str, cluster_id: str, name: str) -> Credentials:
    """The credentials of the peer with this name. Blocks. Raises StartError."""
    key = derive_key(secret, cluster_id)
    authority, chain = _certificates(key.authority, name)
    return Credentials(key.key_id, authority, chain, key.pair_value)


def _certificates(authority: int, name: str) -> list[str]:
    """The modules for X.509 need 3 MB, and only the start uses them. So a process of its own makes
    the certificates. Keys pass only through its pipes."""
    command = [sys.executable, "-P", "-m", "weave_gossip.network.link.certificate"]
    order = json.dumps([authority, name]).encode()
    # Our own variables hold the secret.
    variables = {key: value for key, value in os.environ.items() if not key.startswith("WEAVE")}
    try:
        done = subprocess.run(command, input=order, env=variables, capture_output=True, check=False)
    except OSError as error:
        raise StartError(f"cannot make the certificate of this peer: {error}") from error
    if done.returncode:
        said = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        reason = said or f"{' '.join(command)} ended with status {done.returncode}"
        raise StartError(f"cannot make the certificate of this peer: {reason}")
    # A hook of the Python installation may have printed something before.
    certificates: list[str] = json.loads(done.stdout.splitlines()[-1])
    return certificates
