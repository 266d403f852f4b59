"""Removes the programs of the fast path. Each router without one does this at its start."""

from __future__ import annotations

import contextlib
import errno
import socket
from collections.abc import Callable, Iterator

from weave_netlink.socket import NetlinkSocket
from weave_router.features.fast_path.kernel import presence
from weave_router.features.fast_path.kernel.library import Library
from weave_router.features.fast_path.kernel.places import Clsact, Places, Tcx


def remove_all(rtnetlink: NetlinkSocket, before: Callable[[], None] = lambda: None) -> int:
    """Removes the programs of the router from all devices, also those of a former process. Returns
    their number. `before` runs before each removal. Raises OSError."""
    ways: list[Places] = [Clsact(rtnetlink)]
    if presence.has_programs():
        ways.append(Tcx(Library()))
    removed = 0
    for index, _ in socket.if_nameindex():
        for way in ways:
            with may_be_gone():
                present = way.at(index)
                if present.count:
                    before()
                    way.change(index, present, {})
                    removed += present.count
    return removed


@contextlib.contextmanager
def may_be_gone() -> Iterator[None]:
    """Ignores that a device was removed in the meantime."""
    try:
        yield
    except OSError as error:
        if error.errno not in (errno.ENODEV, errno.ENOENT):
            raise
