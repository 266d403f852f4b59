"""Runs cni-shim: `python -m weave_cni_shim`."""

from __future__ import annotations

import os
import sys

from weave_runtime.late_imports import defer_rare_modules

PROGRAM = "python -m weave_cni_shim"


def main() -> int:
    """Runs the service and returns its exit status."""
    defer_rare_modules()
    import logging

    from weave_cni_shim.config import Config
    from weave_cni_shim.uninstall import remove_folders
    from weave_cni_shim.wiring import run
    from weave_runtime import process, removal
    from weave_runtime.config import load_or_exit

    config = load_or_exit(Config, sys.argv[1:], os.environ, prog=PROGRAM)
    status = process.run(run, config, service="cni-shim", has_fast_loop=True)
    if removal.is_marked(config.run_dir):
        log = logging.getLogger(__name__)
        for path in remove_folders(config.state_dir.parent):
            log.warning("could not remove the state of this uninstalled service: %s", path)
    return status


if __name__ == "__main__":
    sys.exit(main())
