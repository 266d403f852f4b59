"""The real CoreDNS, from conda-forge. `python -m tests.outside.coredns` downloads it."""

import contextlib
import os
import subprocess
import tempfile
from pathlib import Path

from tests.waiting import wait_until
from weave_lab.command import SLOWNESS

_FOLDER = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "weave-net/coredns"
_TEMPLATE = """
    template IN {kind} {zone} {{
        match "^(?P<a>[0-9]+)-(?P<b>[0-9]+)[.]"
        answer "{{{{ .Name }}}} {ttl_s} IN {kind} {address}"
        fallthrough
    }}"""
_SOA = ". 5 IN SOA ns. admin.ns. 1 60 60 60 5"


def program():
    """The first call downloads it."""
    path = _FOLDER / "bin/coredns"
    if not path.exists():
        channel = "--channel", "conda-forge", "--override-channels"
        create = "micromamba", "create", "--yes", "--quiet", "--prefix", _FOLDER
        subprocess.run([*create, *channel, "coredns=1.8.4"], check=True)
    return path


def numbered(zone, network, ttl_s):
    """Lines of a Corefile: `7-9.ZONE` has the addresses 198.NETWORK.7.9 and 2001:db8:NETWORK::7:9.

    So a test can ask for as many unknown addresses as it needs.
    """
    addresses = {
        "A": f"198.{network}.{{{{ .Group.a }}}}.{{{{ .Group.b }}}}",
        "AAAA": f"2001:db8:{network}::{{{{ .Group.a }}}}:{{{{ .Group.b }}}}",
    }
    return "".join(
        _TEMPLATE.format(kind=kind, zone=zone, ttl_s=ttl_s, address=address)
        for kind, address in addresses.items()
    )


def zone(records):
    """The file of a root zone. Other names do not exist, so no query is forwarded."""
    return "\n".join([_SOA, *records, ""])


@contextlib.contextmanager
def running(space, plugins, records=()):
    """It listens at port 53 in a network namespace. The file `zone` has the records."""
    # Go uses IPv6 only if it can bind ::1.
    space.run("ip", "link", "set", "lo", "up")
    with tempfile.TemporaryDirectory(prefix="weave-coredns-") as name:
        folder, log = Path(name), Path(name, "log")
        (folder / "Corefile").write_text(f".:53 {{\n{plugins}\n}}\n")
        (folder / "zone").write_text(zone(records))
        with (
            log.open("w") as output,
            subprocess.Popen(
                space.command(str(program())), cwd=folder, stdout=output, stderr=output
            ) as process,
        ):
            try:
                wait_until(
                    lambda: "CoreDNS-" in log.read_text(), 30 * SLOWNESS, state=log.read_text
                )
                yield
            finally:
                process.kill()


if __name__ == "__main__":
    print(program())
