"""Tells gossip which conflists the host has, until that lets the services take the node over."""

from __future__ import annotations

from pathlib import Path

from weave_cni_shim.config import Config
from weave_cni_shim.host import old_network
from weave_cni_shim.host.precedence import SUFFIXES, leads_to_us
from weave_runtime.filesystem import conflists, host_files
from weave_runtime.filesystem.conflists import Conflist, Conflists, Rank
from weave_runtime.lifecycle import preflight

# The networks that come with podman, CRI-O, containerd and nerdctl. They end at the node.
_OF_RUNTIMES = ("podman", "crio", "containerd-net")


async def wait(config: Config) -> None:
    """Returns when cni-shim may write to the host. Raises OSError."""

    def tell() -> None:
        conflists.write(config.run_dir, survey(config.conf_dir, exclusive=config.exclusive))

    await preflight.wait(config, "cni-shim", tell)


def survey(conf_dir: Path, *, exclusive: bool) -> Conflists:
    """Changes nothing."""
    ours = host_files.our_conflists(conf_dir)
    own = ours[0] if ours else conf_dir / host_files.CONFLIST
    others = []
    for path in sorted(conf_dir.glob("*")):
        if path.name.endswith(SUFFIXES) and not path.is_dir() and path not in ours:
            found = old_network.read(path)
            plugin = found.types[0] if found.types else ""
            rank = Rank.YIELDS if exclusive or leads_to_us(path) else _rank(found, own)
            others.append(Conflist(path.name, found.network, plugin, rank))
    return Conflists(bool(ours), tuple(others))


def _rank(found: old_network.Foreign, own: Path) -> Rank:
    if found.path.name < own.name and found.path != own.with_suffix(".conf"):
        return Rank.BEFORE_OURS
    is_local = found.network in _OF_RUNTIMES or found.path.name.startswith("nerdctl-")
    connects_pods = bool(set(found.types) - {"loopback"})
    return Rank.AFTER_OURS if connects_pods and not is_local else Rank.YIELDS
