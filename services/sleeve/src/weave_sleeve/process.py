"""The process: a thread with a carrier for each device.

This package does without `argparse`, `inspect`, `logging`, `pathlib` and `typing`. Each of them
takes half a megabyte or more, and packets wait while a new process imports it.
"""

from __future__ import annotations

import ctypes
import gc
import os
import resource
import signal
import sys
import time
from collections.abc import Mapping
from dataclasses import dataclass
from threading import Thread

from weave_model.version import VERSION
from weave_sleeve.carrier import Carrier
from weave_sleeve.router_link import RouterLink, must_stay
from weave_sleeve.watchdog import watch

_RETRY_S = 0.1
# A device does something at least once a second.
_HANGS_S = 60.0
_PR_SET_DUMPABLE = 4


@dataclass(frozen=True, slots=True)
class Running:
    """A device of this process, and the thread for it."""

    carrier: Carrier
    thread: Thread


def run(router: str, library: str) -> None:
    """Waits for devices of the router, and carries the packets of each one."""
    sys.stderr.write(f"weave-net sleeve, version {VERSION}\n")
    forbid_core_dumps()
    running: dict[str, Running] = {}
    Thread(target=watch, args=(lambda: works(running), _HANGS_S), daemon=True).start()
    signal.signal(signal.SIGTERM, lambda *_: Thread(target=leave, args=(running, router)).start())
    while True:
        try:
            start(running, *next_device(router, library, running))
        except ConnectionError, FileNotFoundError:
            # The router is down.
            time.sleep(_RETRY_S)
        except ValueError as error:
            sys.stderr.write(f"ignored a device of the router: {error}\n")
            time.sleep(_RETRY_S)


def start(running: dict[str, Running], name: str, carrier: Carrier) -> None:
    """The device is in `running` until it is gone. Each change of keys brings a new name."""

    def work() -> None:
        carry(carrier)
        _free_memory()
        del running[name]

    running[name] = Running(carrier, thread := Thread(target=work))
    thread.start()


def _free_memory() -> None:
    """This process makes so few objects that Python would not do a full collection for hours."""
    gc.collect()
    # Only the GNU C library has it.
    if trim := getattr(ctypes.pythonapi, "malloc_trim", None):
        trim(0)


def works(running: dict[str, Running]) -> bool:
    """Whether no device hangs."""
    latest = time.monotonic() - _HANGS_S / 2
    return all(
        each.carrier.ticked_at > latest
        for each in running.copy().values()
        if each.thread.is_alive()
    )


def leave(running: dict[str, Running], router: str) -> None:
    """Ends the process when another one can take its place without losing packets.

    Without a device it exits at once. While the router is down, only this process has the devices.
    """
    while carriers := [each.carrier for each in running.copy().values() if each.thread.is_alive()]:
        if not must_stay(router) and all(each.has_router for each in carriers):
            break
        time.sleep(_RETRY_S)
    os._exit(0)


def forbid_core_dumps() -> None:
    """See `weave_runtime.lifecycle.process`, which is too large for this process."""
    _, hard = resource.getrlimit(resource.RLIMIT_CORE)
    if hard != 0:
        resource.setrlimit(resource.RLIMIT_CORE, (1, hard))
    else:
        ctypes.CDLL(None).prctl(_PR_SET_DUMPABLE, ctypes.c_ulong(0))


def carry(carrier: Carrier) -> None:
    """Carries the packets of a device. After an error, a new process continues its sessions."""
    try:
        carrier.run()
    except Exception as error:  # noqa: BLE001 - it is reported, and the process ends
        sys.excepthook(type(error), error, error.__traceback__)
        sys.stderr.flush()
        os._exit(1)


def next_device(router: str, library: str, running: Mapping[str, Running]) -> tuple[str, Carrier]:
    """Waits until the router has a device without a process. Raises OSError, ValueError."""
    link = RouterLink(router)
    try:
        while True:
            for setup in link.wait():
                if setup.device in running:
                    # Its connection was lost, and the carrier has not made a new one yet.
                    raise ValueError(f"{setup.device} is here already")
                return setup.device, Carrier(router, library, link, setup)
    except OSError, ValueError:
        link.refuse()
        raise
