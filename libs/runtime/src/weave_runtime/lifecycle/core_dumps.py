"""Keeps the memory of a process out of core dumps."""

from __future__ import annotations

import resource

_PR_SET_DUMPABLE = 4


def forbid_core_dumps() -> None:
    """A core dump would contain keys and the secret of the mesh."""
    _, hard = resource.getrlimit(resource.RLIMIT_CORE)
    # With 0, Linux still gives the dump to a program that the host has chosen (core_pattern).
    if hard != 0:
        resource.setrlimit(resource.RLIMIT_CORE, (1, hard))
    else:
        # This also hides the process from debuggers, and the import costs memory.
        import ctypes

        ctypes.CDLL(None).prctl(_PR_SET_DUMPABLE, ctypes.c_ulong(0))
