"""Python runs this before each program that has this folder in PYTHONPATH: the router then finds a
kernel without tcx."""

import sys

if "weave_router" in sys.orig_argv:
    from weave_router.features.fast_path.kernel.places import Tcx

    Tcx.is_possible = lambda _: False  # type: ignore[assignment, method-assign]
