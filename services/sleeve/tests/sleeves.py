"""Real processes, with sockets in the place of TUN devices. The test is their router."""

from __future__ import annotations

import os
import socket
import struct
import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from multiprocessing.connection import wait
from pathlib import Path

from services.sleeve.tests.library import CIPHERS
from services.sleeve.tests.packets import NO_OFFLOAD
from weave_model.prefix import Prefix, format_address
from weave_model.wireguard import WireGuardPeer, WireGuardSetup, encode_setup
from weave_runtime.filesystem import memory_files

PATIENCE_S = 30.0


class Sleeve:
    """A node: its descriptors, its process, and the connection between them."""

    def __init__(self, folder: Path, library: Path, name: str, block: str) -> None:
        # X25519 ignores some bits of the first byte.
        self.private = name.encode().center(32, b"-")
        self.key = CIPHERS.key_pair(self.private).public
        self.block = Prefix.parse(block)
        self.library = library
        self._path = folder / f"{name}.sock"
        self._server = socket.socket(socket.AF_UNIX)
        self._server.bind(str(self._path))
        self._server.listen()
        self._server.settimeout(PATIENCE_S)
        self._open_device("weave-wg")
        self.link = socket.socket()
        self.process: subprocess.Popen[bytes] | None = None
        # The process always has a connection that waits for another device.
        self._idle: list[socket.socket] = []

    def as_peer(self) -> WireGuardPeer:
        return WireGuardPeer(self.key, (self.block,), "127.0.0.1", self.port)

    def start(self, peers: Sequence[WireGuardPeer]) -> None:
        """Starts a process, which gets the descriptors."""
        self.start_idle()
        self.hand_over(peers)

    def replace_device(self, name: str) -> ExitStack:
        """Begins a key rotation. The former device stays until the result is closed."""
        former = self._device
        former.enter_context(self.link.dup())
        self._open_device(name)
        self.accept(b"new")
        return former

    def hand_over(self, peers: Sequence[WireGuardPeer]) -> None:
        """Gives the device to the process."""
        descriptors = [self._inner_tun.fileno(), self._udp.fileno(), self._table]
        socket.send_fds(self.link, [self._setup(peers)], descriptors)

    def start_idle(self) -> None:
        """Starts a process, which waits for a device."""
        options = [str(self._path), str(self.library)]
        self.process = subprocess.Popen([sys.executable, "-m", "weave_sleeve", *options])
        self.accept(b"new")

    def ask_to_end(self) -> subprocess.Popen[bytes]:
        """Does what Kubernetes does first at the end of a container. Returns the process."""
        assert self.process is not None
        self.process.terminate()
        return self.process

    def accept(self, greeting: bytes) -> None:
        """Waits until the process calls its router with this word."""
        assert self.process is not None
        while True:
            link, _ = self._server.accept()
            link.settimeout(PATIENCE_S)
            caller = struct.unpack("3i", link.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
            said, descriptors, _, _ = socket.recv_fds(link, 1 << 16, 3)
            for descriptor in descriptors:
                os.close(descriptor)
            if caller[0] == self.process.pid and said.startswith(greeting):
                self.link.close()
                self.link = link
                return
            self._idle.append(link)

    def set_up(self, peers: Sequence[WireGuardPeer]) -> None:
        """Tells the process about a change."""
        self.link.sendall(self._setup(peers))

    def kill(self) -> None:
        """The process ends without a word."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None

    def close(self) -> None:
        self.kill()
        for each in (self._server, self.link, self._device, *self._idle):
            each.close()

    def send(self, packet: bytes, offload: bytes = NO_OFFLOAD) -> None:
        """A pod sends a packet."""
        self.tun.send(offload + packet)

    def has_unread(self) -> bool:
        """Whether packets of pods still wait for the process."""
        return bool(wait([self._inner_tun], 0))

    def receive(self) -> tuple[bytes, bytes]:
        """The next frame for the kernel: its offload header, and the packet."""
        ready = wait([self.tun], PATIENCE_S)
        assert ready, "no packet has arrived"
        frame = self.tun.recv(1 << 17)
        return frame[:10], frame[10:]

    def _open_device(self, name: str) -> None:
        self._name = name
        self.tun, self._inner_tun = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._udp.bind(("127.0.0.1", 0))
        self.port = self._udp.getsockname()[1]
        self._table = memory_files.create(name)
        self._device = ExitStack()
        self._device.callback(os.close, self._table)
        for each in (self.tun, self._inner_tun, self._udp):
            self._device.enter_context(each)

    def _setup(self, peers: Sequence[WireGuardPeer]) -> bytes:
        hosts = (format_address(self.block.family, self.block.address + 1),)
        return encode_setup(WireGuardSetup(self._name, 1420, tuple(peers), self.private, hosts))
