"""Notices that the reader of the output has ended, for example `head`."""

from __future__ import annotations

import select
import sys
import threading

from weave_client import Node


def ends_within(seconds: float | None) -> bool:
    """Waits until the reader has exited, at most this long. None: forever."""
    if sys.platform == "win32":
        # There, only a write shows it.
        return threading.Event().wait(seconds)
    try:
        output = sys.stdout.fileno()
    except ValueError:
        # In tests the output is a text in memory, which has no reader.
        return threading.Event().wait(seconds)
    poll = select.poll()
    # Without events, it reports only errors and the end of the reader.
    poll.register(output, 0)
    return bool(poll.poll(None if seconds is None else seconds * 1000))


def end_watches_with_it(node: Node) -> None:
    """Closes the node when the reader has exited. A watch may have nothing to print for hours."""

    def wait() -> None:
        if ends_within(None):
            node.close()

    threading.Thread(target=wait, daemon=True).start()
