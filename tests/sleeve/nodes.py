"""A cluster without services whose nodes encrypt in user space, whatever the kernel has."""

from __future__ import annotations

import contextlib
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from tests.debian_kernel.encrypted_nodes import arrange, encrypt, exchange_keys, set_mode
from tests.debian_kernel.pings import reaches
from tests.kernel.cluster import Cluster, Node, cluster
from tests.waiting import wait_until
from weave_netlink import tun
from weave_router.core import naming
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
def encrypting_nodes(
    *, underlay6: bool = False, is_mixed: bool = False
) -> Iterator[tuple[Cluster, Carriers]]:
    """Two nodes with one pod each, which send only encrypted packets to each other. With
    `is_mixed`, the second one takes the WireGuard of the kernel."""
    with_process = (1,) if is_mixed else (1, 2)
    has_module = WireguardDevices.is_possible()
    subprocess.run(["make", "-s", "-C", PACKETS], check=True)
    with tempfile.TemporaryDirectory() as folder:
        carriers = Carriers(Path(folder))

        def kernel(number: int) -> LinuxKernel:
            socket = carriers.socket(number) if number in with_process else None
            return LinuxKernel(sleeve_socket=socket)

        with cluster(2, pods=1, underlay6=underlay6, kernel=kernel) as nodes:
            try:
                for node in nodes.nodes:
                    if node.number in with_process:
                        _open_device(node, carriers, has_module=has_module)
                    else:
                        set_mode(node, Mode.PERMISSIVE)
                exchange_keys(nodes)
                a, b = nodes.nodes
                encrypt(a, b)
                encrypt(b, a)
                # The processes see how the kernels send VXLAN, as they do by probes of a router.
                assert reaches(a.pods[0], b.pods[0].ip)
                for node in nodes.nodes:
                    node.options(encrypts_by_process=node.number in with_process)
                yield nodes, carriers
            finally:
                for number in list(carriers.running):
                    carriers.kill(number)


def _open_device(node: Node, carriers: Carriers, *, has_module: bool) -> None:
    if has_module:
        # The router makes this device only if the kernel refuses one of WireGuard.
        node.netns.call(lambda: tun.create(naming.wireguard(0)))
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
