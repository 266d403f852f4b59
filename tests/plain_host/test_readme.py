"""The README's lines for two hosts, as written: with pip, systemd and dockerd."""

import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from scripts.release.versions import ROOT
from tests.plain_host.hosts import hosts
from weave_lab.engines import Docker

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(900)]


def steps():
    """Each line with the host that its comment names."""
    blocks = re.findall(r"```sh\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    (block,) = [each for each in blocks if "weave launch" in each]
    return [re.fullmatch(r"(.*?) +# on (\w+)", line).groups() for line in block.splitlines()]


def prepare(host):
    Docker(host.node).start()
    host.use("/nonexistent")
    # pip needs the machine's network and resolver. It writes to the node's own /opt.
    script = [
        "cat >/run/resolv.conf; mount --bind /run/resolv.conf /etc/resolv.conf",
        f"cd {ROOT}; PATH={sys.base_prefix}/bin:$PATH",
        *(line for line, where in steps() if where == "both"),
    ]
    argv = ["nsenter", f"--target={host.node.holder.pid}", "-m", "unshare", "-m", "sh", "-ec"]
    with open("/etc/resolv.conf") as resolver:  # noqa: PTH123
        subprocess.run([*argv, "\n".join(script)], stdin=resolver, check=True, timeout=600)
    host.boot()


@pytest.mark.nightly
def test_container_pings_another_by_name_encrypted():
    with hosts("t-readme2") as (one, two):
        with ThreadPoolExecutor() as pool:
            list(pool.map(prepare, (one, two)))
        for host in (one, two):
            # The file may be a mount of the machine's.
            host.sh(f"printf '{one.address} host1\\n{two.address} host2\\n' >/run/hosts")
            host.sh("mount --bind /run/hosts /etc/hosts")
        one.spawn(
            "exec tcpdump -Z root --immediate-mode -Uni eth0 -w /run/wire.pcap", "/run/dump.log"
        )
        one.until("grep listening /run/dump.log")

        *others, (ping, _) = steps()
        for line, where in others:
            if where != "both":
                host = {"host1": one, "host2": two}[where]
                # The hosts have no sshd, so the test carries the output across.
                if remote := re.fullmatch(r"ssh host1 (.*?) \| (.*)", line):
                    host.environment["OUTPUT"] = one.sh(remote[1])
                host.sh(f'echo "$OUTPUT" | {remote[2]}' if remote else line)

        # A test types faster than a name spreads.
        two.until(ping)
        two.sh(ping.replace("ping -c 3", "ping -c 2 -s 1000 -p 5a"))
        # Data messages of WireGuard have the type 4.
        for source in (one, two):
            wanted = f"src {source.address} and udp[8] = 4 and greater 1050 and less 1250"
            one.until(f"tcpdump -Z root -nr /run/wire.pcap '{wanted}' | grep UDP")
        assert one.run("grep -ac ZZZZZZZZZZZZZZZZ /run/wire.pcap").stdout == "0\n"
        one.sh("weave reset")
        assert "weave" not in one.sh("docker network ls")
