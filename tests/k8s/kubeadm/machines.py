"""Machines for kubeadm. They are those of `tests.k8s.cluster`, but each may run a control plane.

The images contain the programs of KUBE_BIN_DIR. etcd is external, and there is no CoreDNS.
"""

import json
import shutil
from pathlib import Path

from tests.k8s import boot
from tests.k8s.binaries import find
from tests.k8s.cluster import FOLDER, Cluster, run
from tests.k8s.host_files import with_libraries
from weave_lab import oci

CONTROL_PLANE = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
_ETCD = "http://127.0.0.1:2379"
_SOCKET = "unix:///run/containerd/containerd.sock"
_API = "kubeadm.k8s.io/v1beta4"
# The machines have no systemd. kubeadm only starts and stops the kubelet with it.
_SYSTEMCTL = """#!/bin/sh
case $1 in
    start | restart) pkill -x kubelet; touch /run/kubelet-wanted ;;
    stop) rm -f /run/kubelet-wanted; pkill -x kubelet ;;
    is-active) [ "$2" = kubelet ] && echo active || echo inactive ;;
    is-enabled) echo enabled ;;
esac
exit 0
"""
# As the unit of the Debian package starts it.
_KUBELET = """
mkdir -p /etc/kubernetes; mount --bind {folder}/kubernetes /etc/kubernetes
touch /run/kubelet-wanted
while :; do
  if [ -e /run/kubelet-wanted ] && [ -e /var/lib/kubelet/config.yaml ]; then
    . /var/lib/kubelet/kubeadm-flags.env || true
    {kubelet} --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf \\
      --kubeconfig=/etc/kubernetes/kubelet.conf --config=/var/lib/kubelet/config.yaml \\
      ${{KUBELET_KUBEADM_ARGS:-}} >>{folder}/kubelet.log 2>&1 || true
  fi
  sleep 1
done
"""
# The settings of connection tracking belong to the host of the test.
_PROXY = {
    "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
    "kind": "KubeProxyConfiguration",
    "mode": "nftables",
    "conntrack": {
        "maxPerCore": 0,
        "min": 0,
        "tcpEstablishedTimeout": "0s",
        "tcpCloseWaitTimeout": "0s",
    },
}


def program():
    return find("kubelet").with_name("kubeadm")


def version():
    if not program().exists():
        raise FileNotFoundError(
            "kubeadm is missing: set KUBE_BIN_DIR=$(scripts/download-kubernetes)"
        )
    return run(str(program()), "version", "-o", "short").strip()


class Machines(Cluster):
    """`kubectl` and `helm` reach the cluster of the last `init`."""

    def make(self, images):
        """Boots all machines. None is in a cluster."""
        self.lay_out(images)
        (FOLDER / "bin").mkdir()
        (FOLDER / "bin/systemctl").write_text(_SYSTEMCTL)
        (FOLDER / "bin/systemctl").chmod(0o755)
        self.write_images()
        for node in self.nodes:
            self.start_node(node)

    def write_images(self):
        """Each machine imports the files `*.tar`, and a control plane also `*.oci`."""
        tag = version()
        # It also brings the dynamic loader, which all programs need.
        base = with_libraries("nft")
        base["usr/bin/nft"] = base.pop("usr/sbin/nft")
        files = base | {"usr/local/bin/kube-proxy": find("kube-proxy").read_bytes()}
        oci.write_archive(self.images / "kube-proxy.tar", f"localhost/kube-proxy:{tag}", files)
        for name in CONTROL_PLANE:
            files = base | {f"usr/bin/{name}": find(name).read_bytes()}
            oci.write_archive(self.images / f"{name}.oci", f"localhost/{name}:{tag}", files)

    def boot_script(self, node, archives, runtime):
        (node.folder / "kubernetes").mkdir(exist_ok=True)
        kubelet = _KUBELET.format(folder=node.folder, kubelet=find("kubelet"))
        return f"{boot.machine(node.folder, archives, runtime)}touch /run/booted\n{kubelet}"

    def lead_to_api_server(self, enter):
        """kube-proxy does that."""

    def is_booted(self, node):
        return Path(f"/proc/{node.enter()[1].partition('=')[2]}/root/run/booted").exists()

    def init(self, node, pods):
        """Makes a new cluster whose control plane is this machine."""
        for name in CONTROL_PLANE:
            archive = str(self.images / f"{name}.oci")
            node.exec("ctr", "-n", "k8s.io", "images", "import", archive, timeout_s=300)
        urls = ("--listen-client-urls", _ETCD, "--advertise-client-urls", _ETCD)
        self.start_program(node, "etcd", "etcd", "--data-dir=/run/etcd", *urls)
        alone = {"extraArgs": [{"name": "leader-elect", "value": "false"}]}
        settings = {
            "kubernetesVersion": version(),
            "imageRepository": "localhost",
            # The default for Services contains the addresses of the machines.
            "networking": {"podSubnet": pods, "serviceSubnet": "10.96.0.0/16"},
            "etcd": {"external": {"endpoints": [_ETCD]}},
            "dns": {"disabled": True},
            "controllerManager": alone,
            "scheduler": alone,
        }
        first = {
            "localAPIEndpoint": {"advertiseAddress": node.address},
            "nodeRegistration": _registration(node) | {"taints": []},
        }
        documents = [
            json.dumps({"apiVersion": _API, "kind": "InitConfiguration", **first}),
            json.dumps({"apiVersion": _API, "kind": "ClusterConfiguration", **settings}),
            json.dumps(_PROXY),
            # kubeadm would replace an empty list by the default.
            boot.KUBELET.replace("enforceNodeAllocatable: []", "enforceNodeAllocatable: [none]"),
        ]
        _kubeadm(node, "init", config="\n---\n".join(documents))
        shutil.copy(node.folder / "kubernetes/admin.conf", self.kubeconfig)

    def join(self, node, control_plane):
        words = _kubeadm(control_plane, "token", "create", "--print-join-command").split()
        token = {"apiServerEndpoint": words[2], "token": words[4], "caCertHashes": [words[6]]}
        settings = {"discovery": {"bootstrapToken": token}, "nodeRegistration": _registration(node)}
        config = json.dumps({"apiVersion": _API, "kind": "JoinConfiguration", **settings})
        _kubeadm(node, "join", config=config)

    def reset(self, node):
        _kubeadm(node, "reset", "--force", f"--cri-socket={_SOCKET}")
        # As the manual of kubeadm advises. A new kube-proxy can lose Services with the old rules.
        node.exec(str(find("kube-proxy")), "--cleanup")


def _registration(node):
    return {
        "name": node.name,
        "criSocket": _SOCKET,
        "imagePullPolicy": "Never",
        "ignorePreflightErrors": ["all"],
        "kubeletExtraArgs": [{"name": "node-ip", "value": node.address}],
    }


def _kubeadm(node, *words, config=""):
    if config:
        (node.folder / "kubeadm.yaml").write_text(config)
        words = (*words, f"--config={node.folder / 'kubeadm.yaml'}")
    path = f"PATH={FOLDER / 'bin'}:{program().parent}:/usr/sbin:/usr/bin"
    return node.exec("env", path, "kubeadm", *words, timeout_s=400)
