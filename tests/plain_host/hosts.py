"""Lab nodes without services, where tests type what a user would."""

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, cgroups, engines

SECRET = 'it\'s "a" $ecret `of` 100%i \\n # ü\nin two lines'
LIMIT_S = 180
# All that the kernel and /run forget. The lab's own files and the address of eth0 stay.
_FORGET = """
cd /run
rm -rf docker* containerd containers libpod runc crun user /dev/shm/* netns/* weave/*
for link in $(ip -br link | grep -oE '^[^@ ]+' | grep -vxE 'lo|eth0'); do
    ip link delete $link 2>/dev/null || true
done
nft flush ruleset
sysctl -qw net.ipv4.ip_forward=0
"""


class Host:
    def __init__(self, node, processes):
        self.node, self.address, self._processes = node, node.address, processes
        self._enter, self._init = node.enter(), None
        self.environment = {**node.environment(), "SECRET": SECRET}
        engines.isolate(node)
        self.sh("mount --bind /dev/null /etc/hostname || true")
        self.sh("rm -rf /run/weave/* /var/lib/weave/*; mkdir -p /etc/systemd")
        self.sh(
            "mount -t tmpfs tmpfs /etc/systemd; mkdir /etc/systemd/system; touch /run/launch.log"
        )

    def use(self, venv):
        """Replaces the commands of the checkout."""
        self.environment["PATH"] = self.node.environment()["PATH"].replace(sys.prefix, str(venv))

    def run(self, script):
        argv = [*self._enter, "bash", "-ec", script]
        return subprocess.run(
            argv, env=self.environment, capture_output=True, text=True, timeout=LIMIT_S, check=False
        )

    def sh(self, script):
        done = self.run(script)
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}\n{self.log()[-3000:]}"
        return done.stdout.strip()

    def refused(self, script):
        done = self.run(script)
        assert done.returncode, done.stdout
        assert "Traceback" not in done.stderr, done.stderr
        return done.stderr

    def until(self, script):
        wait_until(
            lambda: not self.run(script).returncode, LIMIT_S, state=lambda: self.log()[-4000:]
        )

    def log(self):
        return self.node.exec(["cat", "/run/launch.log"]).stdout

    def spawn(self, script, log="/run/launch.log"):
        self.sh(f": >{log}")
        argv = [*self._enter, "bash", "-ec", f"exec >>{log} 2>&1; {script}"]
        process = subprocess.Popen(argv, env=self.environment, stdin=subprocess.DEVNULL)
        return self._processes.enter_context(process)

    def launch(self, words=""):
        self.launched = self.spawn(f"exec weave launch --foreground {words}")

    def wait_for(self, text="weave-net is running"):
        ended = self.launched.poll
        wait_until(lambda: ended() is not None or text in self.log(), LIMIT_S, state=self.log)
        assert text in self.log(), self.log()

    def cut_power(self):
        """Ends all processes at once. What they wrote to files stays."""
        self._end_systemd()
        self.sh(_FORGET)

    @contextlib.contextmanager
    def without_addresses(self, families=(4, 6)):
        """As while the DHCP server is down."""
        for family in families:
            ip = f"ip -{family}"
            self.sh(f"{ip} address save eth0 scope global >/run/addresses{family}")
            self.sh(f"{ip} route save default >/run/routes{family}")
            self.sh(f"{ip} route flush default; {ip} address flush eth0 scope global")
        try:
            yield
        finally:
            for family in families:
                self.sh(f"ip address restore </run/addresses{family}")
                self.sh(f"ip route restore </run/routes{family}")

    def _end_systemd(self):
        if self._init and self._parent.poll() is None:
            os.kill(self._init, signal.SIGKILL)
            self._parent.wait()
        self._enter = self.node.enter()

    def boot(self, until="systemctl is-active multi-user.target"):
        """Starts or restarts systemd. Later commands run in its namespaces."""
        self._end_systemd()
        top = self.sh("findmnt -n -t cgroup2 -o TARGET").split()[0]
        group = f"{top}{cgroups.parent(self.node.layout.lab)}/{self.node.name}-{self._init or 0}"
        self._parent = self.spawn(
            f"mkdir -p {group}; echo $$ >{group}/cgroup.procs; exec unshare --pid --ipc --cgroup"
            f" --kill-child --mount-proc --propagation slave {Path(__file__).with_name('boot')}"
        )
        child = f"pgrep -x -P {self._parent.pid} systemd"
        self.until(child)
        self._init = int(self.sh(child))
        self._enter = ["nsenter", f"--target={self._init}", "-m", "-n", "-u", "-p", "-i", "-C"]
        self.until(until)


@contextlib.contextmanager
def hosts(name, count=2):
    # The processes end with the lab, so the wait for them comes after it.
    with contextlib.ExitStack() as processes, Lab.create(LabSpec(name=name, nodes=count)) as lab:
        yield [Host(node, processes) for node in lab.nodes()]


def connect(one, other):
    """Attaches a namespace on each host. Returns a ping that passes, encrypted, from the first."""
    for host in (one, other):
        address = host.sh("weave prime; ip netns add box; weave attach box").partition("/")[0]
    ping = f"ip netns exec box ping -c1 -W1 {address}"
    one.until(ping)
    one.until("weave status connections | grep 'established encrypted'")
    return ping
