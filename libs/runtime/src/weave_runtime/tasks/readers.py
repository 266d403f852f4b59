"""Waits for sockets that can lose messages, such as those of netlink."""

from __future__ import annotations

import asyncio
from collections.abc import Callable


def keep_reading(descriptor: int, read: Callable[[], None]) -> None:
    """Like the loop's `add_reader`, and its `remove_reader` ends it."""
    loop = asyncio.get_running_loop()

    def on_readable() -> None:
        # uvloop forgets a socket that has reported an error, such as lost messages.
        loop.remove_reader(descriptor)
        loop.add_reader(descriptor, on_readable)
        read()

    loop.add_reader(descriptor, on_readable)
