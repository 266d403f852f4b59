"""Tells when addresses of this host change, and whether the host has an address."""

from __future__ import annotations

import asyncio
import errno
import socket
from typing import Any

from weave_netlink import addresses
from weave_netlink.listener import Listener, Overrun
from weave_runtime.tasks.waits import is_set_within

_NETLINK_ROUTE = 0


class AddressChanges:
    """Events of the kernel about addresses that other hosts can reach. Belongs to one loop."""

    def __init__(self) -> None:
        self._listener = Listener(_NETLINK_ROUTE, addresses.GROUPS, buffer_bytes=0)
        self._changed = asyncio.Event()
        asyncio.get_running_loop().add_reader(self._listener.fileno(), self._read)

    async def wait(self, timeout_s: float) -> bool:
        """Waits for a change since the last call, at most for `timeout_s`. False: there is none."""
        has_changed = await is_set_within(self._changed, timeout_s)
        self._changed.clear()
        return has_changed

    def close(self) -> None:
        """Stops listening."""
        asyncio.get_running_loop().remove_reader(self._listener.fileno())
        self._listener.close()

    def _read(self) -> None:
        try:
            messages = self._listener.read()
        except Overrun:
            self._changed.set()
            return
        # Each new pod gives the host an address of scope link.
        found = filter(None, map(addresses.decode, messages))
        if any(each.scope < addresses.SCOPE_LINK for each in found):
            self._changed.set()


def has_address(local: tuple[Any, ...]) -> bool:
    """Whether a device of this host has the address of `local`, in the form of `getsockname`."""
    family = socket.AF_INET6 if ":" in local[0] else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind((local[0], 0, *local[2:]))
    except OSError as error:
        return error.errno not in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)
    return True
