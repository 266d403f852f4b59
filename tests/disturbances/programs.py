"""Debian's firewalls and network managers in the network namespace of a node.

They are unpacked, not installed. They see their own /etc, /run and /var/lib, have their own host
name and D-Bus, and can change no sysctl outside `net`.
"""

import contextlib
import functools
import os
import signal
import subprocess
from pathlib import Path

from tests.waiting import wait_until
from weave_lab import processes

_UNPACK = Path(__file__).parents[2] / "scripts" / "unpack-debian-packages"
_PACKAGES = "firewalld", "ufw", "dhcpcd-base", "network-manager"
_ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LANG": "C.UTF-8"}
_BOOT = """
for folder in /run /var/lib /var/log; do mount -n -t tmpfs -o mode=755 tmpfs $folder; done
for folder in etc usr; do
    layer=/run/layers/$folder
    mkdir -p $layer/upper $layer/work
    mount -t overlay -o "lowerdir=$0/$folder:/$folder,upperdir=$layer/upper,workdir=$layer/work" \
        overlay /$folder
done
# With a read-only /sys, network managers do not wait for udev.
mount -t sysfs sysfs /sys
mount -o remount,bind,ro /sys
mount --bind /proc/sys/net /proc/sys/net
mount --rbind /proc/sys /proc/sys
mount -o remount,bind,ro /proc/sys

# What the scripts of the packages and systemd do.
cp -r "$0/lib/ufw" /usr/lib
cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf /etc/ufw
rm -f /etc/machine-id /etc/systemd/network/*.network /etc/NetworkManager/system-connections/*
tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id
for user in dhcpcd messagebus systemd-network; do
    id $user >/dev/null 2>&1 || useradd --system --no-log-init --home-dir /usr/lib/dhcpcd $user
done
mkdir -p /run/dbus /run/lock /run/dhcpcd /var/lib/dhcpcd /var/lib/NetworkManager /var/lib/misc
install -d -o systemd-network -g systemd-network /run/systemd/netif
# No server gives the uplink a lease. After ten seconds dhcpcd would replace its default route.
printf 'interface eth0\\nnoipv4ll\\n' >>/etc/dhcpcd.conf
# The bus starts no service of this machine, such as polkit.
rm -f /usr/share/dbus-1/system-services/*
dbus-daemon --system --fork --nopidfile >/dev/null 2>&1
echo ready
exec cat
"""
# The command of the unit, in the foreground, and one that succeeds when the daemon works.
_DAEMONS = {
    "dhcpcd": ("dhcpcd -q -B --nodev", "test -S /run/dhcpcd/sock"),
    "networkd": ("/lib/systemd/systemd-networkd", "busctl --acquired | grep network1"),
    "NetworkManager": ("NetworkManager --no-daemon", "nmcli general status"),
    "firewalld": (
        "firewalld --nofork --nopid",
        (
            "busctl get-property org.fedoraproject.FirewallD1 /org/fedoraproject/FirewallD1"
            " org.fedoraproject.FirewallD1 state | grep RUNNING"
        ),
    ),
}
# A file for networkd, as many images have it.
DHCP_EVERYWHERE = "[Match]\nType=ether\n[Network]\nDHCP=yes\n"


class Programs:
    """The programs of one node. `programs_in` makes it."""

    def __init__(self, space, pid):
        self._space = space
        self._enter = [
            *("nsenter", f"--target={pid}", "--mount", "--net", "--uts", "--"),
            *("setpriv", "--bounding-set=-sys_module,-sys_time,-sys_boot", "--", "sh", "-ec"),
        ]
        self.running = {}

    def run(self, script, stdin=""):
        """Runs a shell script that must succeed, and returns its output."""
        done = self._try(script, stdin)
        assert done.returncode == 0, f"{script}: {done.stdout}{done.stderr}"
        return done.stdout

    def write(self, path, text):
        self.run(f"mkdir -p {Path(path).parent}; cat >{path}", text)

    def give_to_networkd(self, device):
        """Writes a file with the addresses and gateways that the device has now."""
        lines = ["[Match]", f"Name={device}", "[Network]", "IPv6DuplicateAddressDetection=0"]
        for family in ("-4", "-6"):
            routes = self._space.ip_json(family, "route", "show", "default", "dev", device)
            lines += (f"Gateway={each['gateway']}" for each in routes)
        for each in self._space.ip_json("address", "show", device)[0]["addr_info"]:
            if each["scope"] == "global":
                lines += "[Address]", f"Address={each['local']}/{each['prefixlen']}"
                # networkd 252 spins if an address exists with another broadcast address.
                lines += ["Broadcast=no"] if each["family"] == "inet" else []
        self.write(f"/etc/systemd/network/10-{device}.network", "\n".join(lines) + "\n")

    def start(self, name):
        """Returns when the daemon works. Idempotent."""
        command, probe = _DAEMONS[name]
        if name not in self.running:
            self.running[name] = subprocess.Popen(
                [*self._enter, f"exec {command} </dev/null >>/var/log/{name}.out 2>&1"],
                env=_ENVIRONMENT,
                start_new_session=True,
            )
        wait_until(lambda: self._try(probe).returncode == 0, 30, state=lambda: self.log(name))

    def stop(self, name):
        """As systemd does: SIGTERM, and then SIGKILL for what is left. Idempotent."""
        if process := self.running.pop(name, None):
            process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(3)
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def restart(self, name):
        self.stop(name)
        self.start(name)

    def log(self, name):
        return self.run(f"cat /var/log/{name}.out")

    def _try(self, script, stdin=""):
        options = {"env": _ENVIRONMENT, "capture_output": True, "text": True, "timeout": 60}
        return subprocess.run([*self._enter, script], input=stdin, check=False, **options)


@contextlib.contextmanager
def programs_in(space):
    """`space` is a network namespace of a test. All programs end with the block."""
    command = space.command("unshare", "--mount", "--uts", "sh", "-ec", _BOOT, unpacked())
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, env=_ENVIRONMENT, text=True, **pipes) as holder:
        assert holder.stdout.readline() == "ready\n"
        made = Programs(space, holder.pid)
        with Path(f"/proc/{holder.pid}/ns/mnt").open("rb") as mounts:
            try:
                yield made
            finally:
                processes.kill_all(processes.inside({os.fstat(mounts.fileno()).st_ino}))
                for process in made.running.values():
                    process.wait()


@functools.cache
def unpacked():
    """The folder with the files of the packages. The first call downloads them."""
    return subprocess.check_output([_UNPACK, "bookworm", *_PACKAGES], text=True).strip()
