"""The CNI folders of k3s. Its containerd uses them instead of the default ones while flannel is on.

A switched node has a copy of our conflist and executables there. So its new pods get our network
both before and after k3s restarts without flannel.
"""

from __future__ import annotations

import re
from pathlib import Path

from weave_cni_shim.host import old_network
from weave_cni_shim.host.install import install_plugin, remove_executable
from weave_model.errors import NotReady
from weave_runtime.filesystem import host_files
from weave_runtime.filesystem.files import replace_file

# The chart mounts the three folders below it, at the paths that they have on the host.
DATA_DIR = Path("/var/lib/rancher/k3s")
_CONF_DIR, _BIN_DIR = "agent/etc/cni/net.d", "data/cni"
_OWN_PLUGINS = {"flannel", "portmap", "bandwidth"}


class K3sFolders:
    """Those of one host. All changes are idempotent."""

    def __init__(self, data_dir: Path = DATA_DIR) -> None:
        self.conf_dir = data_dir / _CONF_DIR
        self._bin_dir = data_dir / _BIN_DIR
        # k3s writes it at each start.
        self._containerd = data_dir / "agent/etc/containerd/config.toml"

    @property
    def runs_flannel(self) -> bool:
        """Whether k3s was last started with flannel. In doubt it was."""
        text = self._settings()
        return "[plugins" not in text or _names(text, "conf_dir", _CONF_DIR)

    def why_not_usable(self) -> str:
        """Why a copy would not give new pods all that they need."""
        if self.runs_flannel and not _names(self._settings(), "bin_dirs?", _BIN_DIR):
            return (
                f"{self._containerd} does not name {self._bin_dir}: "
                "upgrade k3s, or take the short way of docs/k3s.md"
            )
        old = old_network.old_configuration(self.conf_dir)
        if old and (others := sorted(set(old.types) - _OWN_PLUGINS)):
            return f"{old.path.name} chains {others[0]}, which new pods would lose: remove it first"
        return ""

    def mirror(self, conflist: Path, bin_dir: Path) -> None:
        """Copies our files, if flannel has its conflist here. Raises NotReady."""
        if old_network.old_configuration(self.conf_dir) is None:
            return
        for source in host_files.our_executables(bin_dir):
            install_plugin(source, self._bin_dir / source.name)
        copy = self.conf_dir / host_files.EARLY_CONFLIST
        try:
            content = conflist.read_bytes()
            if not copy.exists() or copy.read_bytes() != content:
                replace_file(copy, content, 0o644)
        except OSError as error:
            raise NotReady(f"{copy} cannot be written: {error.strerror}") from error

    def remove_mirror(self) -> None:
        """Raises OSError."""
        for path in host_files.our_conflists(self.conf_dir):
            path.unlink()
        remove_executable(self._bin_dir)

    def remove_flannel(self) -> None:
        """Removes its conflist, and our copies. The plugins belong to k3s. Raises OSError."""
        self.remove_mirror()
        if old := old_network.old_configuration(self.conf_dir):
            old.path.unlink()

    def _settings(self) -> str:
        try:
            return self._containerd.read_text(errors="replace")
        except OSError:
            return ""


def _names(settings: str, key: str, folder: str) -> bool:
    return re.search(rf"(?m)^\s*{key}\s*=.*/{re.escape(folder)}/?[\"']", settings) is not None
