"""A gRPC client on another node, with the real users and groups of the services."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.authority import Authority
from weave_lab import Node

pytestmark = pytest.mark.lab

ROOT = Path(__file__).parents[3]
NAME = "weave-net"
# Calls each service once, then tries to change something.
PROGRAM = """
import sys, weave_client
from weave.cni.v1 import cni_pb2
from weave.gossip.v1 import gossip_pb2

certificates = weave_client.Certificates(sys.argv[2], server_name="weave-net")
with weave_client.Node(sys.argv[1], certificates) as node:
    print(sum(peer.is_self for peer in node.peers()), "self")
    print(len(node.paths()), "paths")
    for allocation in node.allocations():
        print(allocation.pod)
    with weave_client.errors_of("cni"):
        print("ready", node.cni.GetStatus(cni_pb2.GetStatusRequest(), timeout=5).ready)
    try:
        with weave_client.errors_of("gossip"):
            node.gossip.Forget(gossip_pb2.ForgetRequest(targets=["10.99.0.250"]), timeout=5)
        print("forgot")
    except weave_client.ServiceError as error:
        print(error.code.name)
"""


@contextmanager
def serving(node: Node) -> Iterator[Path]:
    """The folder for the certificates of `remote`. Afterwards the service is stopped."""
    folder = node.layout.run_dir / "remote"
    folder.mkdir(exist_ok=True)
    try:
        yield folder
    finally:
        node.stop("remote")
        # Other tests list the sockets of the node.
        for file in folder.iterdir():
            file.unlink()


def start(node: Node) -> None:
    """Alice is an administrator."""
    node.start(
        "remote",
        environment={
            "WEAVE_REMOTE_CERTIFICATES": "/run/weave/remote",
            "WEAVE_REMOTE_ADMINISTRATORS": "alice",
        },
    )


@pytest.fixture
def authority(n1: Node) -> Iterator[Authority]:
    """Of the certificates with which n1 serves clients."""
    authority = Authority()
    with serving(n1) as folder:
        authority.write(folder, "node", hosts=(NAME,))
        start(n1)
        yield authority


def call(node: Node, other: Node, folder: Path) -> subprocess.CompletedProcess[str]:
    """Runs the program on one node with the certificate in the folder, and asks the other."""
    address = f"{other.layout.address}:6790"
    return node.exec([sys.executable, "-c", PROGRAM, address, str(folder)])


@pytest.mark.parametrize(("name", "outcome"), [("alice", "forgot"), ("bob", "PERMISSION_DENIED")])
def test_client_on_another_node_calls_all_services(
    n1: Node, n2: Node, authority: Authority, tmp_path: Path, name: str, outcome: str
) -> None:
    authority.write(tmp_path, name)
    n1.add_pod("served")

    done = call(n2, n1, tmp_path)
    n1.delete_pod("served")

    assert done.returncode == 0, done.stderr
    lines = done.stdout.splitlines()
    assert {"1 self", "2 paths", "ready True"} <= {*lines}
    assert any("served" in line for line in lines)
    assert lines[-1] == outcome
    log = n1.log("remote")
    assert f"client={name} address={n2.layout.address}:" in log
    assert ("forwarded a change" if name == "alice" else "refused a call") in log


def test_stranger_on_another_node_is_refused(
    n1: Node, n2: Node, authority: Authority, tmp_path: Path
) -> None:
    Authority("others").write(tmp_path, "alice", trusts=authority)

    done = call(n2, n1, tmp_path)

    assert "NotAnswering" in done.stderr
    assert f'refused a connection address={n2.layout.address} reason="' in n1.log("remote")


def test_documented_commands_give_access(n1: Node, n2: Node, tmp_path: Path) -> None:
    page = (ROOT / "docs" / "api.md").read_text().partition("## Remote clients")[2]
    page = page.replace("10.0.0.7", n1.layout.address)
    create, *_ = re.findall(r"```sh\n(.*?)```", page, re.DOTALL)
    [program] = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    n1.add_pod("served")
    subprocess.run(["bash", "-ec", create], cwd=tmp_path, check=True, capture_output=True)

    with serving(n1) as folder:
        for file in (*(tmp_path / "nodes").iterdir(), tmp_path / "ca.crt"):
            # The service has its own user there, as in the chart.
            shutil.copyfile(file, folder / file.name)
        start(n1)
        inside = ["env", f"--chdir={tmp_path}"]
        done = n2.exec([*inside, sys.executable, "-c", program])
        options = ["--node", n1.layout.address, "--certificates", "bob", "--port", "0"]
        page_of_bob = n2.exec([*inside, "timeout", "5", "weave", "web", *options])
    n1.delete_pod("served")

    assert "served" in done.stdout, done.stderr
    assert "http://127.0.0.1:" in page_of_bob.stdout, page_of_bob.stderr
