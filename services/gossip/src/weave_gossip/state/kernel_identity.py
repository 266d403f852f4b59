"""Reads the name of this peer from the kernel.

The tunnel devices of the data path carry the name. They survive the services and their state.
"""

from __future__ import annotations

from pathlib import Path

from weave_model.footprint import FOOTPRINT
from weave_model.peer import PeerName

_DEVICES = Path("/sys/class/net")
_TUNNELS = FOOTPRINT.vxlan_devices
# The router sets this ifalias on each of them, followed by the name of the peer.
_ALIAS = "weave peer "


def name_in_kernel(devices: Path = _DEVICES) -> PeerName | None:
    """The name on the tunnel devices. None without such a device."""
    for tunnel in _TUNNELS:
        try:
            alias = (devices / tunnel / "ifalias").read_text().strip()
            if alias.startswith(_ALIAS):
                return PeerName.parse(alias.removeprefix(_ALIAS))
        except OSError, ValueError:
            continue
    return None
