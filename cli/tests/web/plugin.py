"""Runs the real `kubectl weave web`, with a stand-in kubectl and the page of a simulated node."""

import asyncio
import contextlib
import io
import os
import signal
import sys
from dataclasses import dataclass
from pathlib import Path

import msgspec

from cli.tests.messages import record_message
from cli.tests.web import applications
from weave.diagnosis.v1.carrier_pb2 import Answer
from weave.npc.v1 import npc_pb2
from weave_cli.carrier import frames
from weave_cli.web.announcement import announcement
from weave_cli.web.recorder import Recorder
from weave_cli.web.server import Server
from weave_cli.web.testing.simulated import SimulatedCluster

KEY = "secret"

# A shell's background job ignores SIGINT. A `preexec_fn` would need a fork, which gRPC can crash.
_WITH_CTRL_C = """
import runpy, signal
signal.signal(signal.SIGINT, signal.default_int_handler)
runpy.run_module("weave_cli.cluster", run_name="__main__", alter_sys=True)
"""


@dataclass
class Plugin:
    """kubectl refuses each call with a word of `refused`."""

    folder: Path
    cluster: dict
    address: str = ""

    def change(self, **parts):
        self.cluster |= parts
        if "records" in parts:
            self.cluster["records"] = {n: _carried(each) for n, each in parts["records"].items()}
        (self.folder / "new.json").write_bytes(msgspec.json.encode(self.cluster))
        (self.folder / "new.json").replace(self.folder / "cluster.json")


def _carried(record):
    """What a node sends for the first call of an exec."""
    told, stream = npc_pb2.ReadRecordResponse(record=record_message(record)), io.BytesIO()
    frames.write(stream, Answer(id=1, response=told.SerializeToString()))
    frames.write(stream, Answer(id=1, end=Answer.End()))
    return stream.getvalue().hex()


@contextlib.asynccontextmanager
async def page_of(nodes, key=KEY):
    """Yields the announcement of a page with a simulated cluster."""
    simulated = SimulatedCluster(nodes)
    recorder = Recorder(simulated)
    recorder.record(await simulated.cluster())
    async with Server(0, key, simulated, recorder) as server:
        recording = asyncio.create_task(recorder.run())
        try:
            yield announcement(server.port, key)
        finally:
            recording.cancel()


@contextlib.asynccontextmanager
async def serving(folder, edges, *options, **parts):
    """Fails at the end unless Ctrl-C ends the command without a traceback."""
    source = Path(__file__).with_name("stand_in_kubectl.py").read_text()
    (folder / "kubectl").write_text(f"#!{sys.executable} -S\n{source}")
    (folder / "kubectl").chmod(0o755)
    async with page_of(3) as page:
        plugin = Plugin(folder, {"page": page})
        plugin.change(objects=applications.objects(edges), records=applications.records(edges))
        plugin.change(**{"refused": []} | parts)
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-c", _WITH_CTRL_C, "web", *options),
            env=os.environ | {"PATH": str(folder)},
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        try:
            line = await process.stdout.readline()
            assert line, await process.stderr.read()
            plugin.address = line.decode().split()[-1]
            yield plugin
        finally:
            with contextlib.suppress(ProcessLookupError):
                process.send_signal(signal.SIGINT)
            _, errors = await process.communicate()
        assert (process.returncode, b"Traceback" in errors) == (130, False), errors
