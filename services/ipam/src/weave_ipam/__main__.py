"""Runs ipam: `python -m weave_ipam`."""

from __future__ import annotations

import os
import sys

from weave_ipam.config import Config
from weave_ipam.wiring import run
from weave_runtime.configuration.config import load_or_exit
from weave_runtime.lifecycle import process


def main() -> int:
    """Reads the options, and returns the exit status."""
    config = load_or_exit(Config, sys.argv[1:], os.environ, prog="python -m weave_ipam")
    return process.run(run, config, service="ipam", has_fast_loop=True)


if __name__ == "__main__":
    sys.exit(main())
