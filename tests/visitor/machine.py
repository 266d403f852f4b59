"""A visitor's machine: a bare Debian in namespaces of its own, with Python, a user and a clone.

Its package clients reach the same registries as those of this machine. It reaches no image
registry, so `BASES` names assembled base images.
"""

import json
import os
import shutil
import subprocess
import tempfile
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

from scripts.release.versions import ROOT
from tests.waiting import wait_until
from weave_lab import cgroups

USER = "visitor"
CLONE = f"/home/{USER}/weave-net"
BASES = {
    "BASE": "localhost/base:python",
    "GO_BASE": "localhost/base:go",
    # pip needs the CA certificates of this machine.
    "TOOLS_BASE": "localhost/base:go",
}
_CERTIFICATES = "usr/local/share/ca-certificates"
_PATH = "/usr/local/bin:/usr/bin:/bin"


def assembled(kind, release="bookworm"):
    command = [ROOT / "scripts/assemble-base", kind, release]
    return Path(subprocess.check_output(command, text=True).strip())


class Machine:
    def __init__(self, root, pid):
        # The folder of its files, and its init process.
        self.root, self.pid = root, pid

    def command(self, script, user="root", **variables):
        """Runs a script in the clone, with the environment of a login."""
        is_root = user == "root"
        variables = {
            "PATH": f"/usr/sbin:/sbin:{_PATH}" if is_root else _PATH,
            "HOME": "/root" if is_root else f"/home/{user}",
            "LANG": "C.UTF-8",
            "C_STANDARD": "c2x",
        } | variables
        return [
            *("nsenter", f"--target={self.pid}", "--mount", "--net", "--pid", "--uts", "--ipc"),
            *("setpriv", f"--reuid={user}", f"--regid={user}", "--init-groups"),
            *("env", "-i", "-C", CLONE, *(f"{name}={value}" for name, value in variables.items())),
            *("bash", "-ec", script),
        ]

    def run(self, script, user="root", timeout_s=1800, stdin=subprocess.DEVNULL, **variables):
        """The result has both outputs in `stdout`."""
        begin = time.monotonic()
        done = subprocess.run(
            self.command(script, user, **variables),
            stdin=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=timeout_s,
            check=False,
        )
        if script.startswith(("make", "docker build")):
            print(f"\n{user}$ {script}: {done.returncode} after {time.monotonic() - begin:.0f} s")
        return done

    def sh(self, script, user="root", **options):
        done = self.run(script, user, **options)
        assert done.returncode == 0, f"{script}\n{done.stdout[-12000:]}"
        return done.stdout

    def install(self, packages):
        """As the owner of the machine would have done before."""
        install = f"apt-get install -qy --no-install-recommends {packages}"
        self.sh(f"apt-get update -q; {install}; apt-get clean", DEBIAN_FRONTEND="noninteractive")

    def start_docker(self):
        """Debian's dockerd with the base images. The user joins the group docker."""
        is_split = "trixie" in (self.root / "etc/os-release").read_text()
        self.install("docker.io docker-cli docker-buildx" if is_split else "docker.io")
        settings = {"cgroup-parent": cgroups.parent(self.root.name)}
        (self.root / "etc/docker").mkdir(exist_ok=True)
        (self.root / "etc/docker/daemon.json").write_text(json.dumps(settings))
        self.sh(f"usermod -aG docker {USER}; setsid -f dockerd >/var/log/dockerd.log 2>&1")
        wait_until(lambda: self.run("docker info").returncode == 0, 60)
        self.import_bases("docker")

    def import_bases(self, engine):
        for name in set(BASES.values()):
            with assembled(name.partition(":")[2]).open("rb") as archive:
                self.sh(f"{engine} import - {name}", USER, stdin=archive)


@contextmanager
def machine(release, base="python"):
    """It has make, git and a clone of HEAD, which belongs to the user.

    With the base `debian` it has no Python.
    """
    with ExitStack() as stack:
        # Other users of this machine must not reach its setuid programs.
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp")))
        root = folder / f"visitor-{folder.name}"
        stack.callback(cgroups.remove, root.name)
        _unpack(assembled(base, release), root)
        namespaces = ["--mount", "--net", "--pid", "--uts", "--ipc", "--kill-child"]
        boot = ["unshare", *namespaces, Path(__file__).with_name("boot"), root]
        holder = stack.enter_context(
            subprocess.Popen(boot, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        )
        assert holder.stdout.readline() == b"ready\n"
        pid = int(subprocess.check_output(["pgrep", "--parent", str(holder.pid)]))
        _connect(pid, stack)
        made = Machine(root, pid)
        made.sh(f"useradd {USER}; chown -R {USER}: /home/{USER}; chmod 700 /home/{USER}")
        made.install("make git ca-certificates")
        yield made


def _unpack(archive, root):
    root.mkdir()
    subprocess.run(["tar", "-xf", archive, "-C", root], check=True)
    (root / "etc/resolv.conf").write_text("nameserver 10.0.2.3\n")
    (root / "etc/hosts").write_text("127.0.0.1 localhost visitor\n::1 localhost\n")
    if Path("/", _CERTIFICATES).is_dir():
        shutil.copytree(f"/{_CERTIFICATES}", root / _CERTIFICATES)
    subprocess.run(["git", "clone", "-q", "--no-hardlinks", ROOT, f"{root}{CLONE}"], check=True)


def _connect(pid, stack):
    ready, ready_end = os.pipe()
    options = ["--configure", "--mtu=65520", "--disable-host-loopback", "--exit-fd=0"]
    command = ["slirp4netns", *options, f"--ready-fd={ready_end}", str(pid), "tap0"]
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    stack.enter_context(
        subprocess.Popen(command, stdin=subprocess.PIPE, pass_fds=[ready_end], **quiet)
    )
    os.close(ready_end)
    with os.fdopen(ready) as answer:
        assert answer.read(1) == "1"
