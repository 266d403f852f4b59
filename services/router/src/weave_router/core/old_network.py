"""What a node knows of the pod network that it migrates from."""

from __future__ import annotations

from dataclasses import dataclass

from weave_model.prefix import Prefix


@dataclass(frozen=True, slots=True)
class OldNetwork:
    """The network that pods move away from. Without `ranges` there is none."""

    ranges: tuple[Prefix, ...] = ()
    # The devices of its routes to other nodes, except those of pods and uplinks.
    tunnels: frozenset[str] = frozenset()
    # Uplinks on which peers may send packets of pods without a tunnel.
    direct: tuple[str, ...] = ()
    # Packets of its pods come from these devices. A final * stands for any end of the name.
    pod_devices: tuple[str, ...] = ()
    # Those of them that also carry packets of other nodes.
    wide_bridges: tuple[str, ...] = ()
