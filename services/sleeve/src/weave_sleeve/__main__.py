"""Runs the process: `python -m weave_sleeve [ROUTER [LIBRARY]]`. It needs no privilege.

ROUTER is the socket where the router gives devices to this process. LIBRARY has the packet loops.
"""

from __future__ import annotations

import ctypes
import sys

_DEFAULTS = "/run/weave/sleeve/router.sock", "/usr/libexec/weave/sleeve.so"


def main() -> None:
    """Reads the arguments, and runs the process."""
    given = sys.argv[1:]
    if len(given) > len(_DEFAULTS) or any(each.startswith("-") for each in given):
        sys.exit(__doc__)
    # `dataclasses` imports it. Python 3.11 uses it only for classes without a docstring.
    import_on_first_use("inspect")
    # Other modules import these, for functions that this process does not call.
    import_on_first_use("ipaddress")
    import_on_first_use("selectors")
    import_on_first_use("warnings")
    router, library = *given, *_DEFAULTS[len(given) :]
    # Before `hashlib` sets up libcrypto.
    ctypes.CDLL(library).secrets_set_up()
    from weave_sleeve.process import run

    run(router, library)


def import_on_first_use(name: str) -> None:
    """Makes `import` give an empty module, which loads the real one for the first missing name.

    `importlib.util.LazyLoader` does not help, because `import` itself makes it load.
    """
    empty = type(sys)(name)

    def find(attribute: str) -> object:
        if sys.modules.get(name) is empty:
            del sys.modules[name]
        return getattr(__import__(name), attribute)

    vars(empty)["__getattr__"] = find
    sys.modules.setdefault(name, empty)


if __name__ == "__main__":
    main()
