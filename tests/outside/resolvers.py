"""Programs that look up a name and connect to its addresses, each with another stub resolver."""

import ipaddress
import os
import subprocess
from pathlib import Path

from tests.outside.sites import PORT

KINDS = "glibc", "musl", "go", "java"
_SOURCES = Path(__file__).with_name("clients")
# As the kubelet writes it.
_RESOLV_CONF = """\
search default.svc.cluster.local svc.cluster.local cluster.local
nameserver {}
options ndots:5 {}
"""
_WITH_RESOLV_CONF = 'mount --bind "$0" /etc/resolv.conf && exec "$@"'


class Clients:
    """Builds them in a folder."""

    def __init__(self, folder):
        self._folder = folder
        environment = os.environ | {"CGO_ENABLED": "0", "GOTOOLCHAIN": "local"}
        for command in (
            ["gcc", "-o", "glibc", _SOURCES / "connect.c"],
            ["musl-gcc", "-static", "-o", "musl", _SOURCES / "connect.c"],
            ["go", "build", "-o", "go", _SOURCES / "connect.go"],
            ["javac", "-d", ".", _SOURCES / "Connect.java"],
        ):
            subprocess.run(command, cwd=folder, env=environment, check=True)

    def connect(self, kind, space, name, server, options=""):
        """For each address of the name: whether the first SYN passed."""
        space.run("ip", "link", "set", "lo", "up")
        file = self._folder / "resolv.conf"
        file.write_text(_RESOLV_CONF.format(server, options))
        java = ["java", "-cp", str(self._folder), "Connect"]
        program = java if kind == "java" else [str(self._folder / kind)]
        private = ["unshare", "--mount", "sh", "-c", _WITH_RESOLV_CONF, str(file)]
        lines = space.run(*private, *program, name, str(PORT)).splitlines()
        return {
            str(ipaddress.ip_address(address)): result == "connected"
            for address, result in map(str.split, lines)
        }
