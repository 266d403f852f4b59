"""Finds pods by their links, for the case that their records are lost."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from weave_netlink.socket import NetlinkSocket
from weave_router.core import naming
from weave_router.core.attach.sandbox import SandboxFound
from weave_router.core.errors import NoEntry
from weave_router.kernel.netlink import namespace_ids
from weave_router.kernel.netlink.links import FoundLink
from weave_router.kernel.pod_link import PodFound
from weave_router.kernel.pods.namespace import OpenedNamespace
from weave_router.kernel.pods.pod_links import PodLinks

# Where container runtimes and iproute2 mount network namespaces.
_DIRECTORIES = (Path("/run/netns"), Path("/run/docker/netns"))


def sandbox_paths(netlink: NetlinkSocket) -> dict[int, str]:
    """The path of each network namespace to which a link leads, by the kernel's number."""
    found: dict[int, str] = {}
    for path in mounted():
        # The sandbox may end in the meantime.
        with contextlib.suppress(OSError), OpenedNamespace(str(path)) as opened:
            number = namespace_ids.decode(netlink.get(namespace_ids.get(opened.fd)))
            if number is not None:
                found[number] = str(path)
    return found


def find_pod(host_end: FoundLink, paths: Mapping[int, str], links: PodLinks) -> PodFound:
    """The pod behind a link. `paths` are those of `sandbox_paths`."""
    assert host_end.link is not None
    path = "" if host_end.peer_nsid is None else paths.get(host_end.peer_nsid, "")
    key = naming.parse_alias(host_end.alias)
    interface = key.interface if key is not None else ""
    inside, identity = None, None
    # If the sandbox cannot be entered now, the pod is still there.
    with contextlib.suppress(NoEntry):
        identity = links.identify(path) if path else None
        inside = links.inspect(path, host_end.name) if path and interface else None
    return PodFound(host_end.link, path, interface, inside or SandboxFound(), identity)


def mounted(directories: Iterable[Path] = _DIRECTORIES) -> Iterator[Path]:
    """The files on which network namespaces are mounted."""
    for directory in directories:
        # Docker closes its directory to all users but root. Our sandboxes are never there.
        with contextlib.suppress(FileNotFoundError, NotADirectoryError, PermissionError):
            yield from directory.iterdir()
