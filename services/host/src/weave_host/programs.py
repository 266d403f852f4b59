"""Runs programs of the host."""

from __future__ import annotations

import asyncio
import subprocess

from weave_model.errors import NotReady, Unsupported

_PACKAGES = {"ip": "iproute2", "nft": "nftables"}
_TIMEOUT_S = 60


async def run(*argv: str, stdin: str = "") -> str:
    """Returns the output. Raises DomainError."""
    try:
        done = await asyncio.to_thread(
            subprocess.run, argv, input=stdin, capture_output=True, text=True, timeout=_TIMEOUT_S
        )
    except FileNotFoundError as error:
        package = _PACKAGES.get(argv[0], argv[0])
        raise Unsupported(f"`{argv[0]}` is missing: install the package {package}") from error
    except (OSError, subprocess.TimeoutExpired) as error:
        raise NotReady(str(error)) from error
    if done.returncode:
        raise NotReady(f"`{' '.join(argv)}` failed: {done.stderr.strip()[:500]}")
    return str(done.stdout)
