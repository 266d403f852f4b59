"""images/weave_socket_pairs.py: event loops run where Unix sockets are refused."""

import subprocess
import sys
from pathlib import Path

IMAGES = Path(__file__).parents[2] / "images"
INSTALL = "import weave_socket_pairs; weave_socket_pairs.install()"
PROGRAM = """
import asyncio, signal, socket, sys

def refuse(event, arguments):
    if event == "socket.__new__" and arguments[2] == socket.SOCK_STREAM:
        if arguments[1] == socket.AF_UNIX:
            raise PermissionError

async def main():
    import grpc
    woken = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, woken.set)
    await asyncio.to_thread(signal.raise_signal, signal.SIGTERM)
    await woken.wait()
    await grpc.aio.insecure_channel("127.0.0.1:1").close()
    print("woken")

sys.addaudithook(refuse)
asyncio.run(main())
"""


def run(program):
    command = [sys.executable, "-B", "-c", program]
    return subprocess.run(
        command, cwd=IMAGES, capture_output=True, text=True, timeout=60, check=False
    )


def test_threads_and_signals_wake_an_event_loop_without_unix_sockets():
    assert "PermissionError" in run(PROGRAM).stderr
    assert run(INSTALL + PROGRAM).stdout == "woken\n"


def test_pair_stays_a_unix_one_where_that_is_allowed():
    program = f"{INSTALL}; import socket; print(socket.socketpair()[0].family.name)"

    assert run(program).stdout == "AF_UNIX\n"
