"""Runs the process: `python -m weave_sleeve [ROUTER [LIBRARY]]`. It needs no privilege.

ROUTER is the socket where the router gives devices to this process. LIBRARY has the packet loops.
"""

from __future__ import annotations

import sys

from weave_sleeve.process import run

_DEFAULTS = "/run/weave/sleeve/router.sock", "/usr/libexec/weave/sleeve.so"


def main() -> None:
    """Reads the arguments, and runs the process."""
    given = sys.argv[1:]
    if len(given) > len(_DEFAULTS) or any(each.startswith("-") for each in given):
        sys.exit(__doc__)
    router, library = *given, *_DEFAULTS[len(given) :]
    run(router, library)


if __name__ == "__main__":
    main()
