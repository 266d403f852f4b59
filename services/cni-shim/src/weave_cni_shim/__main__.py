"""Runs cni-shim: `python -m weave_cni_shim`."""

from __future__ import annotations

import os
import sys

from weave_cni_shim.config import Config
from weave_cni_shim.readiness import preflight
from weave_cni_shim.wiring import run
from weave_runtime.configuration.config import load_or_exit
from weave_runtime.lifecycle import process

PROGRAM = "python -m weave_cni_shim"


async def _run(config: Config, supervisor: process.Supervisor) -> None:
    await preflight.wait(config)
    await run(config, supervisor)


def main() -> int:
    """Runs the service and returns its exit status."""
    config = load_or_exit(Config, sys.argv[1:], os.environ, prog=PROGRAM)
    return process.run(_run, config, service="cni-shim", has_fast_loop=True)


if __name__ == "__main__":
    sys.exit(main())
