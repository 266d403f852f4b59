"""A small service for tests, as a process of its own."""

from __future__ import annotations

import asyncio
import os
import sys
import textwrap
from asyncio.subprocess import PIPE, Process

PRELUDE = """
import asyncio, os, sys, time
from dataclasses import dataclass
from pathlib import Path
from weave_model.errors import Conflict
from weave_runtime.lifecycle import process
from weave_model.options import option
from weave_runtime.configuration.config import load_or_exit
from weave_runtime.lifecycle.options import CommonOptions

@dataclass(frozen=True, kw_only=True)
class Options(CommonOptions):
    socket_path: Path = option(Path("/nowhere/api.sock"), help="socket")
    state_dir: Path = option(Path("/nowhere"), help="state")
    password: str = option("", secret=True, help="secret")

def tell(what):
    print(what, flush=True)
"""


END = """
options = load_or_exit(Options, sys.argv[1:], os.environ, prog="weave-toy")
sys.exit(process.run(main, options, service="toy", grace_s=GRACE_S, has_fast_loop=True))
"""


WAITING = """
    async def main(options, supervisor):
        tell("ready")
        await supervisor.stopped()
        tell("cleaned up")
"""


async def start(main: str, *argv: str, grace_s: float = 10, **environ: str) -> Process:
    program = PRELUDE + textwrap.dedent(main) + END.replace("GRACE_S", str(grace_s))
    command = [sys.executable, "-W", "error", "-c", program, *argv]
    return await asyncio.create_subprocess_exec(
        *command, stdout=PIPE, stderr=PIPE, env=os.environ | environ
    )


async def told(process: Process) -> str:
    """The next line of the program."""
    assert process.stdout
    async with asyncio.timeout(20):
        return (await process.stdout.readline()).decode().strip()


async def end_of(process: Process) -> tuple[int | None, str]:
    """The exit status and standard error."""
    async with asyncio.timeout(20):
        _, err = await process.communicate()
    return process.returncode, err.decode()
