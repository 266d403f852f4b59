"""Docker and podman in a node, each with the image `busybox`. No image is downloaded.

Their programs come from Debian and conda-forge, once, into .cache of the checkout.
All that they write ends with the node.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from weave_lab import cgroups, processes
from weave_lab.errors import LabError
from weave_lab.layout import RUN_ROOT
from weave_lab.machine import Machine
from weave_lab.processes import ProcessRecord

_SCRIPTS = Path(__file__).parents[3] / "scripts"
_TIMEOUT_S = 120.0
_OWN = "/run/engines"
_CONTAINERD = "/run/containerd/containerd.sock"
_WITHOUT_CRI = 'version = 2\ndisabled_plugins = ["io.containerd.grpc.v1.cri"]\n'
# An overlay would hide the mounts below its folder, so these are mounted again. A folder that the
# node has covered is its own already, and in a container Linux would refuse a third overlay.
_ISOLATE = f"""
[ ! -d {_OWN} ] || exit 0
for top in /etc /opt /var/lib /var/cache /usr/local; do
    at={_OWN}$top
    mkdir -p $at/upper $at/work $at/all
    ! findmnt -t overlay --mountpoint $top -no OPTIONS | grep -q "upperdir={RUN_ROOT}/" || continue
    mount -t overlay -o lowerdir=$top,upperdir=$at/upper,workdir=$at/work overlay $at/all
    for inner in $(findmnt -rno TARGET | grep ^$top/ | grep -v resolv.conf | sort -u); do
        [ ! -e $inner ] || mount --bind $inner $at/all${{inner#$top}}
    done
    mount --rbind $at/all $top
done
for folder in /dev/shm /etc/docker /etc/containers /var/lib/docker /var/lib/containers; do
    mkdir -p $folder
    mount -t tmpfs tmpfs $folder
done
rm -f /etc/resolv.conf
echo nameserver 127.0.0.1 >/etc/resolv.conf
"""
_PODMAN = """
[containers]
cgroups = "no-conmon"
default_ulimits = []
pids_limit = 0
[engine]
cgroup_manager = "cgroupfs"
events_logger = "none"
runtime = "runc"
conmon_path = ["{0}/bin/conmon"]
helper_binaries_dir = ["{0}/bin", "{0}/lib/podman"]
[network]
network_backend = "netavark"
network_config_dir = "/etc/containers/networks"
"""


def shell(node: Machine, script: str, stdin: str | None = None) -> str:
    """Runs a script in a node and returns its output. Raises LabError."""
    done = node.exec(["sh", "-ec", script], stdin=stdin, timeout_s=_TIMEOUT_S)
    if done.returncode:
        raise LabError(f"`{script}` failed on {node.name}: {done.stdout}{done.stderr}")
    return done.stdout.strip()


def isolate(node: Machine) -> None:
    """Gives a node its own /etc, /opt, /var/lib and /usr/local, and a name server on its own
    loopback. The service `host` needs that, too. Idempotent. Raises LabError."""
    shell(node, _ISOLATE)


@dataclass(frozen=True, slots=True)
class Docker:
    """The dockerd of a Debian release. After `start`, the node has the command `docker`."""

    node: Machine
    release: str = "bookworm"

    def start(self, *options: str) -> None:
        """Returns when the daemon answers. Raises LabError."""
        node = self.node
        isolate(node)
        self._install()
        # As with Debian's units, containerd is a service of its own and outlasts dockerd.
        containerd = ProcessRecord.load(node.record_path("containerd"))
        if containerd is None or not containerd.is_alive:
            self._spawn("containerd", "--config=/etc/docker/containerd.toml")
        process = self._spawn("dockerd", f"--containerd={_CONTAINERD}", *options)
        log = node.layout.log_dir / "dockerd.log"
        deadline = time.monotonic() + _TIMEOUT_S
        while (images := node.exec(["docker", "images", "-q"])).returncode:
            if not process.is_alive or time.monotonic() > deadline:
                raise LabError(f"dockerd on {node.name} does not answer: {log.read_text()[-800:]}")
            time.sleep(0.2)
        if not images.stdout:
            _import_busybox(node, "docker")

    def enable(self) -> None:
        """Installs Debian's units, for the next start of systemd in the node. Raises LabError."""
        isolate(self.node)
        self._install()
        root = _fetch("unpack-debian-packages", self.release, "docker.io")
        units = f"$(find {root} -name 'docker.s*' -path '*/systemd/system/*')"
        # systemd has its own cgroup namespace there, without controllers.
        settings = {"storage-driver": "vfs", "exec-opts": ["native.cgroupdriver=cgroupfs"]}
        shell(self.node, "cat >/etc/docker/daemon.json", json.dumps(settings))
        shell(self.node, "install -D /etc/docker/containerd.toml /etc/containerd/config.toml")
        shell(self.node, "groupadd -f docker")
        _enable(self.node, f"{units} /lib/systemd/system/containerd.service", "docker")

    def stop(self, number: signal.Signals = signal.SIGTERM) -> None:
        """Ends the daemon. Idempotent."""
        process = ProcessRecord.load(self.node.record_path("dockerd"))
        if process is not None and process.is_alive:
            process.send(number)
            process.wait_gone(_TIMEOUT_S)
            process.reap()
            # The next dockerd would take a zombie for a running daemon.
            shell(self.node, "rm -f /run/docker.pid")

    def _spawn(self, program: str, *options: str) -> ProcessRecord:
        node = self.node
        with (node.layout.log_dir / f"{program}.log").open("ab") as file:
            command, output = [*node.enter(), program, *options], file.fileno()
            pid = processes.spawn(command, node.environment(), stdout=output, stderr=output)
        process = ProcessRecord.of(pid)
        process.save(node.record_path(program))
        return process

    def _install(self) -> None:
        root = _fetch("unpack-debian-packages", self.release, "docker.io")
        client = _fetch("unpack-debian-packages", "bookworm", "docker.io")
        programs = f"{root}/usr/sbin/docker* {client}/usr/bin/docker"
        shell(self.node, f"ln -sf {programs} /usr/local/sbin")
        settings = {"storage-driver": "vfs", "cgroup-parent": cgroups.parent(self.node.layout.lab)}
        shell(self.node, "cat >/etc/docker/daemon.json", json.dumps(settings))
        shell(self.node, "cat >/etc/docker/containerd.toml", _WITHOUT_CRI)
        # The lab's router is not root, and dockerd would close this folder.
        shell(self.node, "mkdir -p /run/docker")


def download_docker() -> None:
    """Gets what a default `Docker` needs, so that it starts without a network. Raises LabError."""
    for package in ("docker.io", "busybox-static"):
        _fetch("unpack-debian-packages", "bookworm", package)


def install_compose(node: Machine) -> None:
    """Gives the node `docker-compose` and `docker compose`. Raises LabError."""
    isolate(node)
    root = _fetch("download-podman")
    for folder in ("/usr/local/sbin", "/usr/local/lib/docker/cli-plugins"):
        shell(node, f"mkdir -p {folder}; ln -sf {root}/bin/docker-compose {folder}")


def install_podman(node: Machine) -> None:
    """Gives the node the command `podman`. Raises LabError."""
    isolate(node)
    root = _fetch("download-podman")
    for name, content in {
        "containers.conf": _PODMAN.format(root),
        "policy.json": '{"default": [{"type": "insecureAcceptAnything"}]}',
        "storage.conf": '[storage]\ndriver = "vfs"\nrunroot = "/run/containers/storage"\n'
        'graphroot = "/var/lib/containers/storage"',
    }.items():
        shell(node, f"cat >/etc/containers/{name}", content)
    # This build reads its configuration below its own folder.
    shell(node, f"mount --bind /etc/containers {root}/etc/containers")
    shell(node, f"ln -sf {root}/bin/podman /usr/local/sbin")
    _import_busybox(node, "podman")


def enable_podman(node: Machine) -> None:
    """Installs Debian's unit that starts podman's containers at a boot. Raises LabError."""
    root = _fetch("unpack-debian-packages", "bookworm", "podman")
    _enable(node, f"{root}/lib/systemd/system/podman-restart.service", "podman-restart")


def busybox_import(engine: str) -> str:
    """A script that gives an engine the image `busybox`."""
    root = _fetch("unpack-debian-packages", "bookworm", "busybox-static")
    return f"""
        mkdir -p {_OWN}/{engine}/bin && cd {_OWN}/{engine} && cp {root}/bin/busybox bin
        for name in $(bin/busybox --list); do [ -e bin/$name ] || ln -s busybox bin/$name; done
        tar c . | {engine} import --change 'CMD ["/bin/sh"]' - busybox"""


def _import_busybox(node: Machine, engine: str) -> None:
    shell(node, busybox_import(engine))


def _enable(node: Machine, files: str, service: str) -> None:
    """Only the paths of the engines differ from Debian's."""
    script = rf"""
        cd /etc/systemd/system
        for file in {files}; do
            sed -E 's,/usr/s?bin/(dockerd|podman),/usr/local/sbin/\1,' $file >${{file##*/}}
        done
        mkdir -p multi-user.target.wants
        ln -sf ../{service}.service multi-user.target.wants"""
    shell(node, script)


def _fetch(script: str, *words: str) -> str:
    # A node may not see the home directory.
    env = os.environ | {"XDG_CACHE_HOME": str(_SCRIPTS.parent / ".cache")}
    done = subprocess.run(
        [_SCRIPTS / script, *words], env=env, capture_output=True, text=True, check=False
    )
    if done.returncode:
        raise LabError(f"scripts/{script} failed: {done.stderr.strip()}")
    return done.stdout.strip()
