"""Pings between two pods of a cluster without services. The virtual machine may be slow."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator

from tests.kernel.cluster import Pod
from weave_lab.flows import Flow, FlowCount, sending

# Commands in a namespace may take a minute.
PATIENCE_S = 30


def reaches(near: Pod, address: str, *options: str) -> bool:
    """Whether a ping is answered."""
    return near.ping(address, count=1, options=["-W", str(PATIENCE_S), *options])


@contextlib.contextmanager
def pinging(near: Pod, far: Pod, interval_s: float = 0.05) -> Iterator[Callable[[], FlowCount]]:
    """Pings a pod during the block. Call the result once: it waits for late answers and counts.

    `ping` itself gives up on answers that take twice as long as all before.
    """
    flow = Flow(near.netns.name, far.netns.name, near.netns.command(), far.ip)
    with sending([flow], interval_s, PATIENCE_S) as stop:
        yield lambda: stop()[0]
