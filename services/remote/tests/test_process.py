"""The whole process: `python -m weave_remote`."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import weave_client
from services.remote.tests.place import Place
from tests.waiting import wait_until
from weave_client.testing.answers import CONTAINER
from weave_client.testing.node import FakeNode


def test_process_serves_clients_until_it_is_asked_to_stop(
    node: FakeNode, tmp_path: Path, unused_tcp_port: int
) -> None:
    place = Place(node, tmp_path)
    port = unused_tcp_port
    options = {
        "run-dir": node.run_dir,
        "socket-path": node.run_dir / "remote" / "api.sock",
        "certificate-dir": place.server,
        "listen-addr": f":{port}",
        "http-addr": "",
    }
    command = [f"--{name}={value}" for name, value in options.items()]
    with subprocess.Popen(
        [sys.executable, "-m", "weave_remote", *command], stderr=subprocess.PIPE, text=True
    ) as process:
        wait_until((node.run_dir / "remote" / "api.sock").exists)
        # An IPv4 client reaches the socket for both families.
        with weave_client.Node(f"127.0.0.1:{port}", place.certificates("bob")) as client:
            allocations = client.allocations()
            process.terminate()
            _, log = process.communicate(timeout=30)

    assert allocations[0].container_id == CONTAINER
    assert process.returncode == 0, log
    assert "connected client=bob address=127.0.0.1\n" in log
    assert "ERRO" not in log
