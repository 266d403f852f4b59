"""Python runs this before each program that has this folder in PYTHONPATH: the router then makes no
routine test of a path's MTU, and soon tries a larger one."""

import sys

if "weave_router" in sys.orig_argv:
    from weave_router.core.paths import path_mtu

    path_mtu.CHECK_INTERVAL_S = 86400.0
    path_mtu.RAISE_INTERVAL_S = 1.0
