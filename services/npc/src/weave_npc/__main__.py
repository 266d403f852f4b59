"""Runs the policy service: `python -m weave_npc`."""

from __future__ import annotations

import os
import sys

from weave_npc.config import Config
from weave_npc.service.turned_off import clean
from weave_npc.wiring import run
from weave_runtime.configuration.config import load_or_exit
from weave_runtime.lifecycle import process


def main() -> int:
    """Reads the options and runs the service until it exits."""
    config = load_or_exit(Config, sys.argv[1:], os.environ, prog="python -m weave_npc")
    return process.run(
        clean if config.turned_off else run, config, service="npc", has_fast_loop=True
    )


if __name__ == "__main__":
    sys.exit(main())
