"""Switches the new pods of a node between an old network and ours.

The state is on the host, so a restart changes nothing: the node migrates while the file OLD_PLUGIN
exists, and it is switched while our conflist exists.

A runtime may send a DEL to the present conflist, whichever made the pod. So:

- Our conflist takes the network name of the old one, and keeps it afterwards. portmap, bandwidth
  and the runtime's cache and GC find a pod by this name.
- The host executable passes each DEL on to the plugin in OLD_PLUGIN (weave-net.c).
- The entries of other programs, such as a service mesh, follow each switch.
- After a switch back, the collector removes our attachments when their sandboxes are gone.
"""

from __future__ import annotations

import json
import logging
import threading
from collections.abc import Callable, Collection
from pathlib import Path

from weave_cni_shim.core import other_entries
from weave_cni_shim.host import old_network, shared_file
from weave_cni_shim.host.install import Conflist
from weave_cni_shim.host.k3s import K3sFolders
from weave_model.attachment import NETWORK
from weave_model.errors import Conflict, NotReady
from weave_runtime.filesystem import host_files
from weave_runtime.filesystem.files import replace_file, sync_folder

# A line with the name of the old plugin, then its configuration. Empty if the host has none.
OLD_PLUGIN = "old-plugin-1"

log = logging.getLogger(__name__)


class SwitchedConflist(Conflist):
    """A conflist that, during a migration, is published only after `switch`.

    `begins`: starts a migration, unless one runs. `chain` gives the plugins after ours.
    With `k3s` the old conflist is there, and ours is copied there with its plugins in `bin_dir`.
    The steps of a migration are idempotent, and raise DomainError or OSError.
    """

    def __init__(
        self,
        conf_dir: Path,
        state_dir: Path,
        text: str,
        needs: Callable[[], None],
        *,
        chain: Callable[[], Collection[str]],
        begins: bool,
        k3s: K3sFolders | None = None,
        bin_dir: Path = Path("/opt/cni/bin"),
    ) -> None:
        self._k3s = k3s
        self._bin_dir = bin_dir
        self._old_dir = k3s.conf_dir if k3s else conf_dir
        self._old_plugin = state_dir / OLD_PLUGIN
        self.is_migrating = begins or self._old_plugin.exists()
        present = next(iter(host_files.our_conflists(conf_dir)), None)
        name = host_files.EARLY_CONFLIST if self.is_migrating else host_files.CONFLIST
        super().__init__(present or conf_dir / name, text, needs)
        self.is_wanted = present is not None or not self.is_migrating
        has_migrated = present and present.name == host_files.EARLY_CONFLIST
        self._network = (has_migrated and old_network.read(self.path).network) or NETWORK
        self._plain = text
        self._chain = chain
        self._has_left = False
        self._lock = threading.RLock()
        self._note_old_plugin()

    @property
    def has_old_network(self) -> bool:
        """Whether the host has the configuration of an old network."""
        return self._usable_old() is not None

    @property
    def k3s_runs_flannel(self) -> bool:
        """Whether this is a move from k3s, which was last started with its flannel."""
        return self._k3s is not None and self._k3s.runs_flannel

    def rewrite(self, text: str) -> None:
        """See Conflist."""
        self._plain = text

    def publish(self) -> None:
        """See Conflist. Does nothing on a node that is not switched."""
        with self._lock:
            if not self.is_wanted:
                return
            self._note_old_plugin()
            body = json.loads(self._plain) | {"name": self._network}
            if self.is_migrating:
                # A CHECK of an old pod would fail, and a runtime may then end the pod.
                body["disableCheck"] = True
            super().rewrite(json.dumps(body, indent=2) + "\n")
            super().publish()
            if self._k3s and self.is_migrating:
                self._k3s.mirror(self.path, self._bin_dir)

    def leave(self) -> None:
        """See Conflist."""
        with self._lock:
            self._has_left, self.is_wanted = True, False
            if self._k3s:
                self._k3s.remove_mirror()
            super().leave()

    def switch(self) -> None:
        """New pods get our network."""
        with self._lock:
            if self.is_wanted or self._has_left:
                return
            if reason := self._why_not_replaceable():
                raise Conflict(reason)
            if old := old_network.old_configuration(self._old_dir):
                self._network = old.network or NETWORK
            self.is_wanted = True
            try:
                self.publish()
            except NotReady:
                # Without its copy, the conflist would only pretend that the node is switched.
                if self.k3s_runs_flannel:
                    self.path.unlink(missing_ok=True)
                raise
            finally:
                self.is_wanted = self.is_present
            sync_folder(self.path.parent)

    def switch_back(self) -> None:
        """New pods get the old network, if the host has it."""
        with self._lock:
            if self.is_wanted and self.has_old_network:
                if self._k3s:
                    self._k3s.remove_mirror()
                else:
                    self._give_entries_back()
                self.path.unlink(missing_ok=True)
                self.is_wanted = False

    def remove_old_files(self, bin_dir: Path) -> None:
        """Afterwards there is no way back."""
        with self._lock:
            self._require_switch()
            if self.k3s_runs_flannel:
                raise Conflict("k3s still runs flannel on this node")
            if self._k3s:
                self._k3s.remove_flannel()
            state_root = self._old_plugin.parents[1]
            for path in old_network.remove_files(self.path.parent, bin_dir, state_root):
                log.info("removed a file of the old network", extra={"file": str(path)})
                if path.name == "flannel":
                    log.warning(
                        "unless the init container `finish` has run, remove /run/flannel, "
                        "/var/lib/cni/flannel and /var/lib/cni/networks/cbr0 on the host"
                    )
            self._note_old_plugin()

    def end_migration(self) -> None:
        """From now on the conflist is published like that of any other node."""
        with self._lock:
            self._require_switch()
            self._old_plugin.unlink(missing_ok=True)
            self.is_migrating = False

    def _usable_old(self) -> old_network.Foreign | None:
        """k3s leaves the conflist of a flannel that is off."""
        if self._k3s and not self._k3s.runs_flannel:
            return None
        return old_network.old_configuration(self._old_dir)

    def _why_not_replaceable(self) -> str:
        reason = old_network.why_not_replaceable(self.path, self._chain())
        if reason or not self._k3s:
            return reason
        copy = self._old_dir / host_files.EARLY_CONFLIST
        return self._k3s.why_not_usable() or old_network.why_not_replaceable(copy, self._chain())

    def _predecessor(self) -> shared_file.Found | None:
        old = old_network.old_configuration(self.path.parent) if self.is_migrating else None
        return shared_file.read(old.path) if old else None

    def _give_entries_back(self) -> None:
        old, ours = old_network.old_configuration(self.path.parent), shared_file.read(self.path)
        found = self._predecessor()
        if old and found and found.body and ours and ours.body:
            body = other_entries.given_back(found.body, ours.body)
            if body != found.body:
                shared_file.update(old.path, found, body)

    def _require_switch(self) -> None:
        if not self.is_present:
            raise Conflict("this node is not switched, and needs the old network")

    def _note_old_plugin(self) -> None:
        if not self.is_migrating:
            return
        old = self._usable_old()
        content = b""
        # With one name for both, the executable could call itself.
        if old and old.types[0] not in host_files.EXECUTABLES:
            content = f"{old.types[0]}\n{old.stdin}\n".encode()
        try:
            if not self._old_plugin.exists() or self._old_plugin.read_bytes() != content:
                replace_file(self._old_plugin, content)
                sync_folder(self._old_plugin.parent)
        except OSError as error:
            raise NotReady(f"{self._old_plugin} cannot be written: {error.strerror}") from error
