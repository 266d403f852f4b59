"""The encryption that a node reports, compared with packets captured on the underlay."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from weave_lab import Lab, LabSpec, Node
from weave_lab.layout import NETNS_ROOT
from weave_lab.underlay import BRIDGE

pytestmark = pytest.mark.lab

SECRET = "sphinx-of-black-quartz"
# Peers send their nicknames to each other over mesh links.
NICKNAME = "plain-nickname"
PAYLOAD = b"plain-of-pod"


@contextmanager
def captured(lab: Lab, file: Path) -> Iterator[None]:
    """Writes all packets between the nodes to a file."""
    enter = ["nsenter", f"--net={NETNS_ROOT / lab.layout.wire_netns}", "--"]
    command = [*enter, "tcpdump", "-i", BRIDGE, "-U", "-w", "-"]
    with (
        file.open("wb") as output,
        subprocess.Popen(command, stdout=output, stderr=subprocess.PIPE, text=True) as process,
    ):
        assert process.stderr is not None
        assert any("listening on" in line for line in process.stderr)
        try:
            yield
        finally:
            process.terminate()
            process.stderr.read()


def weave(node: Node, *argv: str) -> str:
    return node.exec(["weave", *argv]).stdout


@pytest.mark.parametrize(
    "secret",
    [pytest.param("", marks=pytest.mark.nightly), SECRET],
    ids=["without a secret", "with a secret"],
)
def test_reported_encryption_matches_captured_packets(secret: str, tmp_path: Path) -> None:
    environment = {"WEAVE_PASSWORD": secret, "WEAVE_ENCRYPTION": "off"} if secret else {}
    spec = LabSpec(name="t-words", nodes=2, environment=environment)
    capture = tmp_path / "wire.pcap"
    with Lab.create(spec) as lab, captured(lab, capture):
        n1, n2 = lab.nodes()
        n1.launch("gossip", environment={"WEAVE_NICKNAME": NICKNAME})
        lab.start()
        here, there = n1.add_pod("a"), n2.add_pod("b")
        here.exec(["ping", "-c2", "-p", PAYLOAD.hex(), there.address])
        status, connections = weave(n1, "status"), weave(n1, "status", "connections")
        report = json.loads(weave(n1, "report"))["Router"]
        log = n1.log("gossip")

    wire = capture.read_bytes()
    links_are_clear, pods_are_clear = NICKNAME.encode() in wire, PAYLOAD in wire
    assert links_are_clear is not bool(secret)
    assert pods_are_clear

    (line,) = re.findall("Encryption: (.*)", status)
    links, pods = line.split("; ")
    assert ("NOT" in links, "NOT" in pods) == (links_are_clear, pods_are_clear)
    mesh = "unencrypted" if links_are_clear else "encrypted"
    assert re.search(rf"established unencrypted vxlan .* mesh={mesh}$", connections, re.MULTILINE)
    assert (report["Encryption"], report["MeshEncryption"]) == (False, not links_are_clear)
    assert ("Links between peers are encrypted" in log) is not links_are_clear
    assert ("Communication between peers is unencrypted" in log) is links_are_clear
