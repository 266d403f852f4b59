"""Paths for tests of the planner and the kernel, which run no `PeerPaths`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core import naming
from weave_router.core.encryption import Stage
from weave_router.core.planner.inputs import Inputs, Peer
from weave_router.core.planner.peer_path import PeerPath, WireGuard
from weave_router.core.planner.tunnels import ends


def with_peers(
    inputs: Inputs, peers: Iterable[Peer], owners: Mapping[Prefix, PeerName] | None = None
) -> Inputs:
    """The inputs with plain VXLAN to exactly these peers."""
    others = (peer for peer in peers if peer.name != inputs.options.name)
    paths = {p.name: PeerPath(p.underlay, ends(inputs.options, p, owners or {})) for p in others}
    return replace(inputs, paths=paths)


def with_path(inputs: Inputs, peer: PeerName, **changes: Any) -> Inputs:
    """The inputs with these changes in the path to a peer."""
    paths = inputs.paths or {}
    return replace(inputs, paths={**paths, peer: replace(paths[peer], **changes)})


def with_wireguard(inputs: Inputs, vteps: Mapping[PeerName, tuple[Prefix, ...]]) -> Inputs:
    """The inputs with exactly these peers inside the newest device."""
    options = inputs.options
    device = options.wireguards[-1] if options.wireguards else naming.wireguard(0)
    for peer in inputs.paths or ():
        inside = (
            WireGuard(device, vteps[peer], options.encrypts_by_process) if peer in vteps else None
        )
        inputs = with_path(
            inputs, peer, stage=Stage.SEND if inside else Stage.LISTEN, wireguard=inside
        )
    return inputs
