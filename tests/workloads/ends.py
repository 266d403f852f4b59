"""A pod, a node or another machine, as one end of a workload."""

import contextlib
import json
import os
import shlex
import signal
import socket
import subprocess
from dataclasses import dataclass, replace
from pathlib import Path

from tests.kernel.namespaces import Netns
from tests.waiting import wait_until
from weave_lab.command import SLOWNESS, check, run

# Only a workload that fails waits so long.
PATIENCE_S = 15 * SLOWNESS


@dataclass(frozen=True)
class End:
    """`stack` ends its programs, and removes its sockets and rules. `folder` has their files."""

    space: Netns
    stack: contextlib.ExitStack
    folder: Path
    address: str = ""

    @property
    def family(self):
        return socket.AF_INET6 if ":" in self.address else socket.AF_INET

    @property
    def host(self):
        """The address as a URL has it."""
        return f"[{self.address}]" if ":" in self.address else self.address

    def at(self, address):
        """The same machine under another address."""
        return replace(self, address=address)

    def run(self, command):
        """Returns the output of a command, which must succeed."""
        done = run(self._words(command), timeout_s=60)
        assert done.returncode == 0, f"{command}: {done.stdout[-2000:]}{done.stderr[-2000:]}"
        return done.stdout

    def start(self, command, *, port=None):
        """Starts a server, and waits until it has bound `port`. pytest captures its output."""
        words = self._words(command)
        server = self.stack.enter_context(
            subprocess.Popen(words, stdin=subprocess.DEVNULL, start_new_session=True)
        )
        self.stack.callback(os.killpg, server.pid, signal.SIGKILL)
        if port:
            self.wait_for(f"ss -Hlntu sport = {port}")

    def wait_for(self, command):
        """Waits until a command prints something."""
        wait_until(lambda: run(self._words(command)).stdout, PATIENCE_S, state=lambda: command)

    def ip(self, *commands):
        check(self.space.command("ip", "-batch", "-"), stdin="\n".join(commands) + "\n")

    def sysctl(self, *settings):
        self.run("sysctl -q " + " ".join(f"net.{each}" for each in settings))

    def table(self, name, body):
        """Adds an nftables table. `name` begins with its family."""
        check(self.space.command("nft", "-f", "-"), stdin=f"table {name} {{\n{body}\n}}\n")
        self.stack.callback(self.run, f"nft delete table {name}")

    def counter(self, hook, match):
        """Returns a function that tells how many whole packets have matched."""
        # With `ct`, the kernel reassembles IPv6 before the hook.
        rule = f"{match} ct state != untracked counter"
        self.table(f"inet {hook}s", f"chain c {{ type filter hook {hook} priority 0; {rule}; }}")

        def packets():
            listed = json.loads(self.run(f"nft --json list table inet {hook}s"))
            return listed["nftables"][-1]["rule"]["expr"][-1]["counter"]["packets"]

        return packets

    def socket(self, kind=socket.SOCK_DGRAM, port=0, protocol=0):
        """Returns a socket that is bound to the address."""
        made = self.space.call(lambda: socket.socket(self.family, kind, protocol))
        self.stack.enter_context(made)
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        made.settimeout(PATIENCE_S)
        made.bind((self.address, port))
        return made

    def _words(self, command):
        return self.space.command("env", f"--chdir={self.folder}", *shlex.split(command))
