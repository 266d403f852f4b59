"""The reference plugins after ours: whether they exist, and which CNI versions they share with us.

An ADD succeeds only if all plugins of the list succeed, and a runtime calls all of them with the
same version. An older portmap supports neither 1.1.0 nor STATUS. So the conflist offers the
versions that all plugins support.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import json
import logging
import os
import shutil
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from weave_cni_shim.clients.executable import call
from weave_cni_shim.core.conflist import BANDWIDTH, OFFERED, PORTMAP
from weave_cni_shim.host import old_network
from weave_cni_shim.host.install import install_plugin
from weave_model.errors import NotReady
from weave_runtime.filesystem.host_files import PLUGIN_COPIES, our_conflists

# An executable that only prints its versions takes milliseconds.
_VERSION_S = 5.0
_REQUEST = json.dumps({"cniVersion": OFFERED[-1]}).encode()
# Used instead of names: all that the host can do, or nothing.
AUTO, NONE = "auto", "none"
_PATH = "/usr/local/sbin:/usr/sbin:/sbin:/usr/local/bin:/usr/bin:/bin"
# containerd calls it for each pod, although no conflist names it.
_LOOPBACK = "loopback"
# What we assume of a plugin of another program that gives no answer. Many lack the newest version.
_ASSUMED = frozenset(OFFERED[:-1])
_ABSENT = (0, 0, 0)

log = logging.getLogger(__name__)


class _Plugin(NamedTuple):
    path: Path
    identity: tuple[int, int, int]
    versions: frozenset[str]


def _has_iptables() -> bool:
    return bool(shutil.which("iptables", path=_PATH))


class Chain:
    """Finds the executables in `bin_dir`. Calls `offer` whenever the shared versions change.

    An executable is called once, and again after it was replaced. AUTO stands for bandwidth, and
    for portmap if the host has a working one and iptables. Without iptables its DEL would fail for
    each pod. Published ports then work without any configuration.

    `bundled`: a folder with plugins for hosts that lack them. A link that leads out of the
    container counts as a missing plugin. The files of the host stay as they are.

    `conf_dir`: with it, the bundled portmap is also preferred to that of the host, unless a
    conflist there shows that pods may have the host's. A plugin does not tell its release, and
    some take packets for other destinations (GHSA-jv3w-x3r3-g6rm).

    `others` gives the plugins that other programs have added to the conflist.

    `lacks_modules` says whether portmap would fail on this kernel. It is asked once.
    """

    def __init__(
        self,
        names: Sequence[str],
        bin_dir: Path,
        offer: Callable[[Sequence[str]], None],
        has_iptables: Callable[[], bool] = _has_iptables,
        bundled: Path | None = None,
        *,
        others: Callable[[], Sequence[str]] = tuple,
        conf_dir: Path | None = None,
        lacks_modules: Callable[[], bool] = bool,
    ) -> None:
        self._lacks_modules = functools.cache(lacks_modules)
        # False: the conflist leaves portmap out, and the router alone serves host ports.
        self.runs_portmap = True
        # Decided once: the pods stay if a conflist is deleted.
        self._avoids_portmap_of_host = conf_dir is not None and not _pods_have_portmap(conf_dir)
        self._others = others
        self._of_others: dict[str, _Plugin] = {}
        self._wanted = names
        # Our own entry does this work, so it needs no executable.
        self._own = (BANDWIDTH,) if {AUTO, BANDWIDTH}.intersection(names) else ()
        # The plugins whose work the current conflist has.
        self.names: tuple[str, ...] = self._own
        self._bin_dir = bin_dir
        self._offer = offer
        self._has_iptables = has_iptables
        self._bundled = bundled if bundled and bundled.is_dir() else None
        self._known: dict[str, _Plugin] = {}
        self._offered: tuple[dict[str, _Plugin], dict[str, _Plugin]] = {}, {}

    @property
    def types(self) -> dict[str, str]:
        """The name of each plugin's executable."""
        return {name: plugin.path.name for name, plugin in self._known.items()}

    async def why_not_ready(self) -> str:
        """The reason why the chain would fail an ADD. Empty: it would not.
        May also raise NotReady."""
        self._provide_loopback()
        chosen = await self._chosen()
        if chosen and self.runs_portmap and self._lacks_modules():
            self.runs_portmap = False
            log.info("the kernel lacks the modules for portmap, so the router serves host ports")
        self.names = (*chosen, *self._own)
        self._known = {name: self._known[name] for name in chosen}
        self._of_others = {name: await self._other(name) for name in self._others()}
        plugins = (self._known if self.runs_portmap else {}) | self._of_others
        shared = [
            version
            for version in OFFERED
            if all(version in plugin.versions for plugin in plugins.values())
        ]
        if not shared:
            spoken = "; ".join(f"{name} {sorted(each.versions)}" for name, each in plugins.items())
            return f"chained plugins share none of {', '.join(OFFERED)}: {spoken}"
        if (self._known, self._of_others) != self._offered:
            self._offered = dict(self._known), self._of_others
            self._offer(shared)
        return ""

    async def _other(self, name: str) -> _Plugin:
        """It never makes the node unready: the runtime may find or run what we cannot."""
        path = self._bin_dir / Path(name).name
        identity = _ABSENT
        with contextlib.suppress(OSError, ValueError):
            identity = _identity(path)
        if (known := self._of_others.get(name)) and known.identity == identity:
            return known
        try:
            return _Plugin(path, identity, await _versions(path))
        except NotReady as error:
            log.warning("another program has added a plugin to the conflist, but %s", error)
            return _Plugin(path, identity, _ASSUMED)

    def _provide_loopback(self) -> None:
        if self._bundled and not os.path.lexists(target := self._bin_dir / _LOOPBACK):
            install_plugin(self._bundled / _LOOPBACK, target)

    async def _chosen(self) -> tuple[str, ...]:
        if PORTMAP in self._wanted:
            await self._find(PORTMAP)
            return (PORTMAP,)
        if AUTO in self._wanted and self._has_iptables():
            with contextlib.suppress(NotReady):
                await self._find(PORTMAP)
                return (PORTMAP,)
        return ()

    async def _find(self, name: str) -> None:
        if self._bundled is None:
            await self._ask_if_new(name, self._bin_dir / name)
            return
        copy = self._bin_dir / PLUGIN_COPIES[name]
        # A node keeps its copy, so that the same plugin removes the rules that it has made.
        if not (copy.exists() or self._avoids_portmap_of_host):
            with contextlib.suppress(NotReady):
                await self._ask_if_new(name, self._bin_dir / name)
                if self._known[name].versions.intersection(OFFERED):
                    return
        # Not in a thread: several checks run at once, and must not write the same file.
        install_plugin(self._bundled / name, copy)
        await self._ask_if_new(name, copy)

    async def _ask_if_new(self, name: str, path: Path) -> None:
        try:
            identity = _identity(path)
        except OSError as error:
            raise NotReady(f"chained plugin {path}: {error.strerror}") from error
        known = self._known.get(name)
        if known is None or known.identity != identity:
            self._known[name] = _Plugin(path, identity, await _versions(path))


def _pods_have_portmap(conf_dir: Path) -> bool:
    """After a migration, our conflist also gets the DELs of the old network's pods."""
    ours = map(old_network.read, our_conflists(conf_dir))
    old = old_network.old_configuration(conf_dir)
    return any(each and PORTMAP in each.types for each in (*ours, old))


def _identity(path: Path) -> tuple[int, int, int]:
    facts = path.stat()
    return facts.st_ino, facts.st_size, facts.st_mtime_ns


async def _versions(path: Path) -> frozenset[str]:
    """The versions that an executable supports. Raises NotReady."""
    try:
        async with asyncio.timeout(_VERSION_S):
            found = await call(path, _REQUEST, {"CNI_COMMAND": "VERSION"})
        return frozenset(json.loads(found.stdout)["supportedVersions"])
    except (OSError, TimeoutError, ValueError, KeyError, TypeError) as error:
        raise NotReady(f"chained plugin {path} does not report its versions: {error!r}") from error
