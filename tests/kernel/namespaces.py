"""Network namespaces for tests. They leave the network of the host unchanged."""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import subprocess
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from weave_router.kernel.pods import namespace

T = TypeVar("T")

_PREFIX = f"rk{os.getpid()}-"
_COUNTER = itertools.count()
# The limit for a test's command. Pings and transfers have shorter limits of their own.
_TIMEOUT_S = 60


@dataclass(frozen=True, slots=True)
class Netns:
    """A named network namespace. Commands enter it with `nsenter`, because `ip
    netns exec` remounts /sys."""

    name: str

    @property
    def path(self) -> str:
        """The path of its mount."""
        return f"/run/netns/{self.name}"

    def command(self, *argv: str) -> list[str]:
        """The command line that runs `argv` inside."""
        return ["nsenter", f"--net={self.path}", "--", *argv]

    def run(self, *argv: str, check: bool = True) -> str:
        """Runs a command inside and returns its output."""
        done = subprocess.run(
            self.command(*argv), capture_output=True, text=True, timeout=_TIMEOUT_S, check=False
        )
        if check and done.returncode:
            raise AssertionError(f"{' '.join(argv)}: {done.stdout}{done.stderr}")
        return done.stdout

    def succeeds(self, *argv: str) -> bool:
        """Whether a command succeeds inside."""
        done = subprocess.run(
            self.command(*argv), capture_output=True, timeout=_TIMEOUT_S, check=False
        )
        return done.returncode == 0

    def renew(self) -> None:
        """Replaces the namespace by a new one, which often has the same inode number."""
        subprocess.run(["ip", "netns", "del", self.name], check=True)
        subprocess.run(["ip", "netns", "add", self.name], check=True)

    def ip_json(self, *argv: str) -> list[dict[str, Any]]:
        """The output of `ip -j`."""
        listed: list[dict[str, Any]] = json.loads(self.run("ip", "-j", *argv) or "[]")
        return listed

    def call(self, work: Callable[[], T]) -> T:
        """Runs `work` inside the namespace, in its own thread."""
        with namespace.OpenedNamespace(self.path) as opened:
            return namespace.run_inside(opened, work)

    def ping(self, address: str, *, count: int = 2, options: Sequence[str] = ()) -> bool:
        """Whether all pings are answered."""
        argv = ["ping", "-n", "-i", "0.02", "-W", "0.5", "-c", str(count), *options, address]
        output = self.run(*argv, check=False)
        return f" {count} received" in output

    def bring_up(self, device: str) -> None:
        """Brings a device up without a link-local address, because
        duplicate detection takes time."""
        # Two commands, because the kernel brings the device up first if they are one.
        self.run("ip", "link", "set", device, "addrgenmode", "none")
        self.run("ip", "link", "set", device, "up")

    def add_loopback_address(self, address: str) -> None:
        """Puts an address on `lo`, ready for `bind`. Without `nodad`, an IPv6 address is
        tentative even there, until a worker of the kernel has run."""
        self.run("ip", "address", "replace", address, "dev", "lo", *["nodad"] * (":" in address))

    def set_sysctl(self, path: str, value: str) -> None:
        """Sets a sysctl of this namespace."""
        self.call(lambda: _write_sysctl(path, value))


@contextlib.contextmanager
def netns(stem: str) -> Iterator[Netns]:
    """A fresh namespace with its loopback device up. It is removed afterwards."""
    name = f"{_PREFIX}{next(_COUNTER)}-{stem}"
    subprocess.run(["ip", "netns", "add", name], check=True)
    try:
        made = Netns(name)
        made.run("ip", "link", "set", "lo", "up")
        yield made
    finally:
        subprocess.run(["ip", "netns", "del", name], check=False)


def join(left: Netns, right: Netns, left_name: str, right_name: str) -> None:
    """Connects two namespaces by a veth pair with both ends up."""
    right_end = ["peer", "name", right_name, "netns", right.name]
    left.run("ip", "link", "add", left_name, "type", "veth", *right_end)
    for end, name in ((left, left_name), (right, right_name)):
        end.bring_up(name)


def _write_sysctl(path: str, value: str) -> None:
    from weave_router.kernel import sysctl

    sysctl.write(path, value)
