"""One network namespace with the remains of an old network."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from tests.kernel.namespaces import Netns
from tests.migration import calico_stand_in, stand_in
from weave_model.prefix import Prefix
from weave_router.features.migration import ranges

RANGES = stand_in.RANGES | calico_stand_in.RANGES
_REMOVE = """
import sys
from weave_model.prefix import Prefix
from weave_router.features.migration.removal import remove
print(*remove([Prefix.parse(sys.argv[1])], [Prefix.parse("192.0.2.2")])[1], sep="\\n", end="")
"""
_REMOVE_K3S_POLICIES = """
from weave_router.features.migration.removal import remove_k3s_policies
print(*remove_k3s_policies()[1], sep="\\n", end="")
"""


class OldHost:
    def __init__(self, host: Netns, kind: str, folder: Path) -> None:
        self._host, self._kind, self._folder = host, kind, folder
        port = 6793 if kind == "weave" else 6783
        self._python = (
            "env",
            f"WEAVE_BASE_PORT={port}",
            f"WEAVE_ROUTER_STATE_DIR={folder}",
            sys.executable,
        )

    def sh(self, script: str) -> str:
        return self._host.run("sh", "-ec", script)

    def install(self, iptables: str = "iptables", *others: str, password: str = "secret") -> None:
        folders = [
            f"--{name}-dir={self._folder}/{name}" for name in ("conf", "bin", "state", "run")
        ]
        options = "--index=1", "--peers=192.0.2.1,192.0.2.2", f"--iptables={iptables}", *folders
        module = stand_in if self._kind in stand_in.RANGES else calico_stand_in
        program = "env", f"WEAVE_PASSWORD={password}", sys.executable, module.__file__
        command = self._host.command(*program, self._kind, *options, *others)
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as agent:
            line = agent.stdout.readline()
            agent.kill()
        assert line == "ready\n"

    def store_ranges(self) -> None:
        ranges.store(self._folder, (Prefix.parse(RANGES[self._kind]),))

    def remove(self, old: str = "") -> str:
        """What is left, or the error. The base port is read at import, so this is a process."""
        rights = "setpriv", "--bounding-set=-net_raw"
        argv = *rights, *self._python, "-c", _REMOVE, old or RANGES[self._kind]
        done = subprocess.run(
            self._host.command(*argv), capture_output=True, text=True, check=False
        )
        return done.stdout + done.stderr

    def remove_k3s_policies(self) -> str:
        """What is left."""
        rights = "setpriv", "--bounding-set=-net_raw"
        return self._host.run(*rights, *self._python, "-c", _REMOVE_K3S_POLICIES)

    def remove_legacy_rules(self, *variables: str) -> None:
        self._host.run("env", *variables, *self._python, "-m", "weave_router.legacy_rules")

    def state(self) -> list[str]:
        rules = "(iptables-save; iptables-legacy-save) | grep -E '^-A|^:[^ ]+ - ' || true"
        return self.sh(
            f"ip -br link | cut -d' ' -f1; ip route; ip xfrm state; ip xfrm policy; {rules}"
        ).splitlines()
