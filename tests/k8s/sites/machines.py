"""Three empty machines, on which the commands of docs/sites.md run as they are.

What the machines of a test need otherwise than real ones is in their command `kubeadm`.
"""

import json
import shlex
import shutil
import sys
from pathlib import Path

import yaml

from tests.k8s import boot, ordinary_hosts
from tests.k8s.cluster import FOLDER, ROOT, run
from tests.k8s.kubeadm.machines import Machines, program, version
from tests.k8s.sites import images, network

_BUILT = ROOT / "build" / "images"
_PATCHES = FOLDER / "patches"
# The machines share a host name and a kernel, and have no systemd.
_KUBEADM = """#!/bin/sh
more="--node-name=$MACHINE --ignore-preflight-errors=all --patches={patches}"
case $1 in
    init) exec {kubeadm} "$@" $more --kubernetes-version={version} ;;
    join) exec {kubeadm} "$@" $more ;;
    *) exec {kubeadm} "$@" ;;
esac
"""
_OWN_FILES = """
echo nameserver {gateway} >/run/resolv.conf; mount --bind /run/resolv.conf /etc/resolv.conf
mount -t tmpfs tmpfs /etc/sysctl.d
mkdir -p /var/lib/etcd; mount -t tmpfs -o mode=700 tmpfs /var/lib/etcd
"""
_BOOTED = "touch /run/booted\n"
_ETCD_KEYS = "/etc/kubernetes/pki/etcd"
# Debian's etcd lacks some flags and the probes of the version that kubeadm expects.
_ETCD = {
    "name": "etcd",
    "command": [
        *("etcd", "--data-dir=/var/lib/etcd", "--client-cert-auth"),
        *(f"--{kind}-client-urls=https://127.0.0.1:2379" for kind in ("listen", "advertise")),
        "--listen-metrics-urls=http://127.0.0.1:2381",
        f"--cert-file={_ETCD_KEYS}/server.crt",
        f"--key-file={_ETCD_KEYS}/server.key",
        f"--trusted-ca-file={_ETCD_KEYS}/ca.crt",
    ],
    **dict.fromkeys(("livenessProbe", "readinessProbe", "startupProbe")),
}
# On a busy machine, a leader would lose its lease.
_ALONE = [{"op": "add", "path": "/spec/containers/0/command/-", "value": "--leader-elect=false"}]


class Sites(Machines):
    """`kubectl` and `helm` call the public address of the control plane, once it is `adopted`."""

    def __init__(self):
        super().__init__(0)
        self.nodes = [network.SiteNode(number) for number in (1, 2, 3)]
        self.control_plane, *self.workers = self.nodes

    def write_images(self):
        images.write(self.images)
        _write_kubeadm()

    def furnish(self, node):
        """The plugins that the package of the kubelet brings, and the files of `make images`."""
        shutil.copytree(ordinary_hosts.PLUGINS, node.folder / "cni-bin", dirs_exist_ok=True)
        (node.folder / "home").mkdir()
        for file in (_BUILT / "weave-net.tar", *_BUILT.glob("weave-net-*.tgz")):
            (node.folder / "home" / file.name).symlink_to(file)

    def connect(self, node):
        network.connect(node)

    def boot_script(self, node, archives, runtime):
        if node == self.control_plane:
            archives = [*archives, *self.images.glob("*.oci")]
        script = super().boot_script(node, archives, runtime)
        return script.replace(_BOOTED, _OWN_FILES.format(gateway=node.gateway) + _BOOTED)

    def shell(self, node, **variables):
        """The command that runs its last argument in a shell of the machine's root."""
        folders = FOLDER / "bin", program().parent, Path(sys.executable).parent
        path = ":".join(map(str, (*folders, "/usr/sbin", "/usr/bin")))
        home = node.folder / "home"
        variables |= {"PATH": path, "HOME": home, "MACHINE": node.name}
        settings = (f"{name}={value}" for name, value in variables.items())
        return [*node.enter(), "env", "-i", f"--chdir={home}", *settings, "bash", "-euc"]

    def type(self, node, commands, **variables):
        """Runs commands of the page, and returns their output."""
        # An error shows the whole output.
        return run(*self.shell(node, **variables), f"exec 2>&1\n{commands}", timeout_s=500)

    def adopt(self):
        shutil.copy(self.control_plane.folder / "kubernetes/admin.conf", self.kubeconfig)


def _write_kubeadm():
    kubelet = yaml.safe_load(boot.KUBELET)
    # The kubelets ask for the API server's certificate, as kubeadm has it.
    del kubelet["authentication"], kubelet["authorization"]
    patches = {
        "kubeletconfiguration+merge": kubelet | {"enforceNodeAllocatable": ["none"]},
        "etcd+strategic": {"spec": {"containers": [_ETCD]}},
        "kube-controller-manager+json": _ALONE,
        "kube-scheduler+json": _ALONE,
    }
    _PATCHES.mkdir()
    for name, patch in patches.items():
        (_PATCHES / f"{name}.json").write_text(json.dumps(patch))
    wrapper = FOLDER / "bin/kubeadm"
    kubeadm = shlex.quote(str(program()))
    wrapper.write_text(_KUBEADM.format(kubeadm=kubeadm, patches=_PATCHES, version=version()))
    wrapper.chmod(0o755)
