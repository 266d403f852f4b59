"""The service for plain hosts: `python -m weave_host [options]`."""

from __future__ import annotations

import os
import sys

from weave_host.config import Config
from weave_host.wiring import run
from weave_runtime.configuration.config import load_or_exit
from weave_runtime.lifecycle import process


def main() -> int:
    """Returns the exit status: 0 stopped on request, 1 failed, 2 bad options."""
    config = load_or_exit(Config, sys.argv[1:], os.environ, prog="python -m weave_host")
    return process.run(run, config, service="host")


if __name__ == "__main__":
    sys.exit(main())
