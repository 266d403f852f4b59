"""Cloned machines: real processes that begin with the same state, so with the same name."""

from __future__ import annotations

import asyncio
import contextlib
import pickle
import shutil
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from services.gossip.tests.shell.cluster import PATIENCE_S, Node, errors, make_node
from weave.gossip.v1 import gossip_pb2
from weave_runtime.rpc.client import connect

COLLISION = "peer names collision"
# One dial, and its repetitions while the answer is that a former link still exists.
MAX_DIALS = 4


PROGRAM = """
import pickle, sys
from weave_gossip.wiring import run
from weave_runtime.lifecycle import process
sys.exit(process.run(run, pickle.load(sys.stdin.buffer), service="gossip"))
"""


class Machine(Node):
    """A peer in a separate process."""

    process: subprocess.Popen[bytes] | None = None

    @property
    def log_path(self) -> Path:
        return self.config.state_dir.with_suffix(".log")

    def lines(self, text: str) -> list[str]:
        return [line for line in self.log_path.read_text().splitlines() if text in line]

    async def start(self, *peers: str, **changes: Any) -> None:
        assert not changes
        self._launch(*peers)
        self.channel = connect(self.config.socket_path)
        answer = asyncio.ensure_future(self._first_answer())
        done, _ = await asyncio.wait({answer}, timeout=PATIENCE_S)
        assert done, self.log_path.read_text()
        answer.result()

    def _launch(self, *peers: str) -> None:
        # The options refuse the loopback address, and these peers have no other one.
        config = replace(self.config, peers=peers)
        with self.log_path.open("ab") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-c", PROGRAM], stdin=subprocess.PIPE, stderr=log
            )
        assert self.process.stdin is not None
        with self.process.stdin as standard_input:
            standard_input.write(pickle.dumps(config))

    async def stop(self) -> None:
        if self.channel is not None:
            await self.channel.close()
            self.channel = None
        process, self.process = self.process, None
        if process is not None:
            process.terminate()
            await asyncio.to_thread(process.wait, PATIENCE_S)


@pytest.fixture
async def machines(free_port: Callable[[], int]) -> AsyncIterator[Callable[[int], list[Machine]]]:
    made: list[Machine] = []
    with tempfile.TemporaryDirectory(prefix="weave-") as folder:

        def make(count: int) -> list[Machine]:
            fresh = [
                Machine(make_node(len(made) + n, Path(folder), free_port()).config)
                for n in range(count)
            ]
            made.extend(fresh)
            return fresh

        yield make
        for each in made:
            with contextlib.suppress(subprocess.TimeoutExpired):
                await each.stop()


async def clone(original: Machine, copy: Machine) -> None:
    """Copies the disk of a machine that has run once."""
    await original.start()
    await original.stop()
    shutil.copytree(original.config.state_dir, copy.config.state_dir)


def is_given_up(status: gossip_pb2.GetStatusResponse) -> bool:
    outbound = [each for each in status.connections if each.outbound]
    return bool(outbound) and all(
        COLLISION in each.last_error and each.next_try_unix_s < 0 for each in outbound
    )


@pytest.mark.slow
@pytest.mark.parametrize("meets", ["the original", "a third party"])
async def test_cloned_machine_stops_and_both_machines_name_the_other(
    machines: Callable[[int], list[Machine]], meets: str
) -> None:
    original, third, copy = machines(3)
    await clone(original, copy)
    await third.start()
    await original.start(third.address)
    for each in (original, third):
        await each.until_connected(2)
    met = original if meets == "the original" else third
    links_lost = (await third.status()).terminated_connections

    await copy.start(met.address)

    status = await copy.until(is_given_up)
    name = await original.name()
    assert status.name == name
    assert any(f'{name}(node2)"' in error for error in errors(status))
    assert any(COLLISION in error for error in errors(await met.until(errors)))
    # The other peers continue as before.
    for each in (original, third):
        await each.until_connected(2)
    assert (await third.status()).terminated_connections == links_lost
    # No dial is planned any more, so the logs are complete.
    assert len(copy.lines("attempting connection")) <= MAX_DIALS
    # A third peer tells both about each other.
    for each, other in ((original, copy), (copy, original)):
        told = (await each.until(lambda status: status.collision)).collision
        assert other.config.nickname in told
    assert not (await third.status()).collision
    for each in (original, third, copy):
        errors_told = [line for line in each.lines(COLLISION) if line.startswith("ERRO")]
        assert len(errors_told) == (each is not third or met is third)
