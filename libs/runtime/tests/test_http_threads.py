"""The HTTP server on the event loop of uvloop."""

import subprocess
import sys

PROGRAM = """
import os, uvloop
from weave_runtime.network.http import HttpServer

async def main():
    async with HttpServer("127.0.0.1:0", ready=str):
        print(len(os.listdir("/proc/self/task")))

uvloop.run(main())
"""


def test_server_at_an_address_starts_no_thread():
    assert subprocess.check_output([sys.executable, "-c", PROGRAM], text=True) == "1\n"
