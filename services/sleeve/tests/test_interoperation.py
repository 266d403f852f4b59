"""The process speaks to wireguard-go, an implementation by the authors of the protocol."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from services.sleeve.tests.library import CIPHERS
from services.sleeve.tests.packets import Tcp, udp
from services.sleeve.tests.sleeves import Sleeve
from tests.k8s.go_programs import GoPrograms
from weave_model.prefix import Prefix
from weave_model.wireguard import WireGuardPeer

# The first run on a machine builds the program.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
PROGRAM = GoPrograms(Path(__file__).parent / "wireguard_go", "wireguard-go", {"wireguard_go": "."})
OURS, THEIRS = "10.32.0.1", "10.40.0.1"
SHARED_KEY = b"shared".ljust(32, b"-")


class Other:
    """A device of wireguard-go."""

    def __init__(self, program: Path, sleeve: Sleeve, endpoint: bool) -> None:
        private = b"other".ljust(32, b"-")
        self.key = CIPHERS.key_pair(private).public
        lines = [
            f"private_key={private.hex()}",
            "listen_port=0",
            f"public_key={sleeve.key.hex()}",
            f"preshared_key={SHARED_KEY.hex()}",
            "allowed_ip=10.32.0.0/16",
            *([f"endpoint=127.0.0.1:{sleeve.port}"] if endpoint else []),
        ]
        pipe = subprocess.PIPE
        self.process = subprocess.Popen([program], stdin=pipe, stdout=pipe, text=True)
        self._write("\n".join(lines) + "\n")
        self.port = int(self._read())

    def as_peer(self) -> WireGuardPeer:
        block = Prefix.parse("10.40.0.0/16")
        return WireGuardPeer(self.key, (block,), "127.0.0.1", self.port, shared_key=SHARED_KEY)

    def send(self, packet: bytes) -> None:
        self._write(packet.hex())

    def receive(self) -> bytes:
        return bytes.fromhex(self._read())

    def close(self) -> None:
        self.process.kill()
        self.process.communicate()

    def _write(self, line: str) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(line + "\n")
        self.process.stdin.flush()

    def _read(self) -> str:
        assert self.process.stdout is not None
        return self.process.stdout.readline().strip()


@pytest.fixture(scope="module")
def program() -> Path:
    why_not = PROGRAM.why_not()
    if why_not:
        pytest.fail(why_not)
    return PROGRAM.find_all(["wireguard_go"])[0]


@pytest.fixture
def sleeve(tmp_path: Path, library: Path) -> Iterator[Sleeve]:
    made = Sleeve(tmp_path, library, "a", "10.32.0.0/16")
    yield made
    made.close()


@pytest.fixture(params=[False, True], ids=["we-begin", "they-begin"])
def other(request: pytest.FixtureRequest, program: Path, sleeve: Sleeve) -> Iterator[Other]:
    """One of the two does not know the address of the other."""
    they_begin: bool = request.param
    made = Other(program, sleeve, endpoint=they_begin)
    peer = made.as_peer()
    sleeve.start([replace(peer, underlay="") if they_begin else peer])
    if they_begin:
        made.send(udp(THEIRS, OURS, b"hello"))
        assert sleeve.receive()[1] == udp(THEIRS, OURS, b"hello")
    yield made
    made.close()


def test_packets_pass_in_both_directions(sleeve: Sleeve, other: Other) -> None:
    there, back = udp(OURS, THEIRS, b"there"), udp(THEIRS, OURS, b"back")

    sleeve.send(there)
    assert other.receive() == there
    other.send(back)
    assert sleeve.receive()[1] == back


def test_packets_of_a_connection_have_the_same_bytes(sleeve: Sleeve, other: Other) -> None:
    parts = [Tcp(OURS, THEIRS, n * 1000, bytes([n]) * 1000, number=n).packet() for n in range(40)]

    for part in parts:
        sleeve.send(part)

    # Packets may overtake those that have waited for the session.
    assert sorted(other.receive() for _ in parts) == sorted(parts)
