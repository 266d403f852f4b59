"""One node and one pod, with the real kernel."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.kernel.namespaces import Netns, netns
from tests.kernel.rig import Rig
from tests.kernel.tracking import Tracking
from weave_router.kernel.linux import LinuxKernel


@pytest.fixture
def node() -> Iterator[Netns]:
    with netns("node") as made:
        made.run("ip", "link", "add", "eth0", "type", "bridge")
        made.bring_up("eth0")
        made.run("ip", "addr", "add", "10.99.0.1/24", "dev", "eth0")
        yield made


@pytest.fixture
def pod() -> Iterator[Netns]:
    with netns("pod") as made:
        yield made


@pytest.fixture
def rig(node: Netns, pod: Netns) -> Iterator[Rig]:
    kernel = node.call(LinuxKernel)
    seen = Tracking(node)
    reader = kernel._reader
    reads = [(reader._socket, "dump"), (reader._table, "found"), (reader._foreign, "found")]
    yield Rig(kernel, node.call, pod.path, node.path, pod.renew, seen.track, seen.tracked, reads)
    kernel.close()
