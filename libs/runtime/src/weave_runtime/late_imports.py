"""Modules that a service loads only when it uses them (docs/adr/0026)."""

from __future__ import annotations

import importlib
import sys
import threading
import typing
from types import ModuleType

# Libraries import these for functions that a service calls rarely or never. Not `textwrap`: a
# service without free file descriptors needs it to log a traceback.
RARE = ("calendar", "locale", "pkgutil", "platform", "shutil", "tokenize", "uuid")

_loading = threading.Lock()


def defer_rare_modules() -> None:
    """Call it before a service imports its other modules."""
    for name in RARE:
        defer(name)
    # gRPC and msgspec need only these names, and Python has them.
    names = ("Self", "NotRequired", "Required", "get_type_hints")
    defer("typing_extensions", **{name: getattr(typing, name) for name in names})


def defer(name: str, **known: object) -> None:
    """Makes `import` give a module that has only the names in `known`. Any other name loads the
    real module, which must not be a package. A module that is already loaded stays.

    `importlib.util.LazyLoader` does not help, because `import` itself makes it load.
    """
    empty = ModuleType(name)

    def find(attribute: str) -> object:
        # `from ... import` asks for the first, and `inspect` asks all modules for the second.
        if attribute in ("__path__", "__file__"):
            raise AttributeError(attribute)
        with _loading:
            if sys.modules.get(name) is empty:
                del sys.modules[name]
        return getattr(importlib.import_module(name), attribute)

    vars(empty).update(known, __getattr__=find)
    sys.modules.setdefault(name, empty)
