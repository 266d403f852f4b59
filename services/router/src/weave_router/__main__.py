"""Runs the router: `python -m weave_router`."""

from __future__ import annotations

import os
import sys

from weave_router.config import Config, with_implied_options
from weave_router.wiring import run
from weave_runtime.configuration.config import load_or_exit
from weave_runtime.lifecycle import process


def main() -> int:
    """Reads the options, and returns the exit status."""
    environ = with_implied_options(os.environ)
    config = load_or_exit(Config, sys.argv[1:], environ, prog="python -m weave_router")
    return process.run(run, config, service="router", has_fast_loop=True)


if __name__ == "__main__":
    sys.exit(main())
