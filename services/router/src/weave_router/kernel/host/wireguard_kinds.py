"""Chooses between the kernel's WireGuard and a process, by the kind of each device.

The module may be loaded, or the process removed, while a device of the other kind exists.
"""

from __future__ import annotations

import errno
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

from weave_netlink.socket import NetlinkSocket
from weave_router.core.planner.wireguard import Found, Tunnel
from weave_router.kernel.host.sleeve import Sleeves
from weave_router.kernel.host.tun_devices import TunDevices
from weave_router.kernel.host.wireguard import WireguardDevices
from weave_router.kernel.netlink import links


class WireguardKinds:
    """Opens each kind when it is needed first. Not safe for two threads at once."""

    def __init__(self, rtnetlink: NetlinkSocket, sleeve_socket: Path | None) -> None:
        """`sleeve_socket`: where a process can ask for TUN devices. None: there is no process."""
        self._rtnetlink = rtnetlink
        self._sleeve_socket = sleeve_socket
        self._in_kernel: WireguardDevices | None = None
        self._by_process: WireguardDevices | None = None
        self._sleeves: Sleeves | None = None

    def close(self) -> None:
        """Closes the sockets. The devices continue."""
        for devices in (self._in_kernel, self._by_process):
            if devices is not None:
                devices.close()

    def is_possible(self) -> bool:
        """Whether the node has one of the kinds. May load the module."""
        return self._sleeve_socket is not None or WireguardDevices.is_possible()

    def arrange(self, name: str, tunnels: Collection[Tunnel] | None, now: float) -> Found:
        """See `WireguardDevices.arrange`. Removes a TUN device that no process can ask for."""
        found = self._devices_for(name).arrange(name, tunnels, now)
        if self._sleeves is None:
            return found
        return replace(found, without_headers=self._sleeves.without_headers(name))

    def _devices_for(self, name: str) -> WireguardDevices:
        if not links.decode(self._rtnetlink.get(links.get(name))).is_tun:
            if self._sleeves is not None:
                self._sleeves.free_ports()
            self._in_kernel = self._in_kernel or WireguardDevices()
            return self._in_kernel
        if self._sleeve_socket is None:
            self._rtnetlink.execute_all([links.remove(name)])
            raise OSError(errno.ENODEV, "it needed sleeve, which is not configured any more")
        if self._by_process is None:
            self._sleeves = Sleeves(self._sleeve_socket, TunDevices())
            self._by_process = WireguardDevices(self._sleeves)
        return self._by_process
