"""A cluster without services whose nodes encrypt in user space, whatever the kernel has."""

from __future__ import annotations

import contextlib
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from unittest import mock

from tests.debian_kernel.encrypted_nodes import arrange, encrypt, exchange_keys, set_mode
from tests.debian_kernel.pings import reaches
from tests.kernel.cluster import Cluster, Node, cluster
from tests.waiting import wait_until
from weave_router.core.encryption import Mode
from weave_router.kernel.host.wireguard import WireguardDevices
from weave_router.kernel.linux import LinuxKernel

PACKETS = Path(__file__).parents[2] / "services" / "sleeve" / "packets"


@dataclass
class Carriers:
    """The process of each node that carries its packets."""

    folder: Path
    running: dict[int, subprocess.Popen[bytes]] = field(default_factory=dict)

    def socket(self, number: int) -> Path:
        """Where the process of a node asks for devices."""
        return self.folder / f"{number}.sock"

    def start(self, number: int) -> None:
        """Starts the process of a node. It needs no privilege, and may be in any namespace."""
        library = str(PACKETS / "build" / "sleeve.so")
        options = [str(self.socket(number)), library]
        self.running[number] = subprocess.Popen([sys.executable, "-m", "weave_sleeve", *options])

    def kill(self, number: int) -> None:
        """Ends the process of a node without a warning."""
        process = self.running.pop(number)
        process.kill()
        process.wait()


@contextlib.contextmanager
def encrypting_nodes() -> Iterator[tuple[Cluster, Carriers]]:
    """Two nodes with one pod each, which send only encrypted packets to each other."""
    subprocess.run(["make", "-s", "-C", PACKETS], check=True)
    with (
        tempfile.TemporaryDirectory() as folder,
        mock.patch.object(WireguardDevices, "is_possible", return_value=False),
    ):
        carriers = Carriers(Path(folder))
        with cluster(
            2, pods=1, kernel=lambda n: LinuxKernel(sleeve_socket=carriers.socket(n))
        ) as nodes:
            try:
                for node in nodes.nodes:
                    _open_device(node, carriers)
                exchange_keys(nodes)
                a, b = nodes.nodes
                encrypt(a, b)
                encrypt(b, a)
                # The processes see how the kernels send VXLAN, as they do by probes of a router.
                assert reaches(a.pods[0], b.pods[0].ip)
                for node in nodes.nodes:
                    node.options(encrypts_by_process=True)
                yield nodes, carriers
            finally:
                for number in list(carriers.running):
                    carriers.kill(number)


def _open_device(node: Node, carriers: Carriers) -> None:
    set_mode(node, Mode.PERMISSIVE)

    def has_key() -> bool:
        try:
            return bool(arrange(node).key)
        except OSError:
            # The process has not answered yet.
            return False

    assert not has_key()
    carriers.start(node.number)
    wait_until(has_key)
