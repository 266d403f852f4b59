"""What the process for WireGuard in user space needs: TUN device, UDP socket and memory."""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Iterator

from weave_model.prefix import format_address
from weave_netlink import tun
from weave_netlink.buffers import set_buffer
from weave_netlink.socket import NetlinkSocket
from weave_router.core import naming
from weave_router.kernel.netlink import links
from weave_runtime.filesystem import memory_files

# The process may wait for a CPU while packets come in.
_BUFFER_BYTES = 8 << 20


class TunDevices:
    """See `sleeve.Opener`."""

    def __init__(self) -> None:
        """Raises OSError."""
        self._socket = NetlinkSocket()

    def open(self, name: str, port: int) -> tuple[int, int, int]:
        """See Opener."""
        device = tun.attach(name)
        try:
            udp = _udp_socket(port)
        except OSError:
            os.close(device)
            raise
        return device, udp, memory_files.create(name)

    def mtu_and_hosts(self, device: int) -> tuple[int, tuple[str, ...]]:
        """See Opener."""
        mtu, addresses = tun.look(device)
        return mtu, (*addresses, *self._tunnel_ends())

    def close(self) -> None:
        """See Opener."""
        self._socket.close()

    def _tunnel_ends(self) -> Iterator[str]:
        """The source addresses of the VXLAN devices that have one of their own."""
        for name in naming.VXLAN.values():
            with contextlib.suppress(OSError):
                found = links.decode(self._socket.get(links.get(name))).link
                if found is not None and found.vxlan is not None and found.vxlan.local is not None:
                    local = found.vxlan.local
                    yield format_address(local.family, local.address)


def _udp_socket(port: int) -> int:
    """A socket for both families, or for IPv4 if the kernel has no IPv6."""
    family = socket.AF_INET6 if socket.has_dualstack_ipv6() else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as each:
        if family == socket.AF_INET6:
            each.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        for buffer in (socket.SO_SNDBUF, socket.SO_RCVBUF):
            set_buffer(each, buffer, _BUFFER_BYTES)
        each.bind(("", port))
        return each.detach()
