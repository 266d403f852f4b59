"""The files with which a node of the cluster starts."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path

from tests.k8s.binaries import find

KUBECONFIG = "kubeconfig-of-nodes"
KUBELET = """
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
# Machines with cgroup v1 must do as well.
failCgroupV1: false
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: []
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
failSwapOn: false
clusterDomain: cluster.local
nodeStatusUpdateFrequency: 2s
imageGCHighThresholdPercent: 100
evictionHard:
  {memory.available: "0%", nodefs.available: "0%", imagefs.available: "0%", nodefs.inodesFree: "0%"}
"""

# All folders outside of /run that kubelet, containerd and agents write to. Each node has its own.
FOLDERS = {
    "/etc/cni/net.d": "cni-conf",
    "/etc/rancher": "rancher-settings",
    "/opt/cni/bin": "cni-bin",
    "/usr/libexec/kubernetes": "volume-plugins",
    "/var/lib/cni": "cni-cache",
    "/var/lib/containerd": "containerd",
    "/var/lib/kubelet": "kubelet",
    "/var/lib/rancher": "rancher",
    "/var/lib/weave": "weave",
    "/var/log/pods": "pods",
    "/var/log/containers": "containers",
}
# These sysctls belong to the whole machine, so a node gets plain files in their place.
_SET_BY_KUBELET = (
    *("kernel/panic", "kernel/panic_on_oops", "vm/overcommit_memory", "vm/panic_on_oom"),
    *("kernel/keys/root_maxkeys", "kernel/keys/root_maxbytes"),
)


def kubeconfig(host: str, folder: Path, token: str) -> str:
    """The access of an administrator."""
    cluster = {"server": f"https://{host}:6443", "certificate-authority": f"{folder}/ca.crt"}
    document = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "c", "cluster": cluster}],
        "users": [{"name": "u", "user": {"token": token}}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "current-context": "c",
    }
    return json.dumps(document)


def api_service_rules(service: str, host: str) -> str:
    """The Service of the API server without kube-proxy: destination NAT on the node."""
    return f"""
table ip wk {{
  chain output {{
    type nat hook output priority -100
    ip daddr {service} tcp dport 443 dnat to {host}:6443
  }}
  chain prerouting {{
    type nat hook prerouting priority -100
    ip daddr {service} tcp dport 443 dnat to {host}:6443
  }}
}}
"""


def plain_registry(registry: str, folder: Path) -> str:
    """Writes the settings of a registry without TLS. Returns the lines for containerd."""
    (folder / registry).mkdir(parents=True)
    url = f"http://{registry}"
    (folder / registry / "hosts.toml").write_text(f'server = "{url}"\n[host."{url}"]\n')
    return f'[plugins."io.containerd.grpc.v1.cri".registry]\nconfig_path = "{folder}"\n'


def machine(folder: Path, images: Sequence[Path], runtime: str) -> str:
    """The script of a node's first process, up to the kubelet. Its mounts belong to the node."""
    shown = "\n".join(
        f"mkdir -p {target}; mount --bind {folder / source} {target}"
        for target, source in FOLDERS.items()
    )
    imports = "\n".join(f"ctr -n k8s.io images import {image}" for image in images)
    return f"""
set -eu
mount --make-rshared /
mount -t proc proc /proc
mount -t tmpfs tmpfs /run
mkdir -p /run/netns /run/containerd /run/lock
{shown}
for name in {" ".join(_SET_BY_KUBELET)}; do
  cat /proc/sys/$name >/run/${{name##*/}}
  mount --bind /run/${{name##*/}} /proc/sys/$name
done
sysctl -qw net.ipv4.ip_forward=1
PATH={runtime}:$PATH containerd -c {folder}/containerd.toml >{folder}/containerd.log 2>&1 &
echo $! >/run/containerd.pid
for try in $(seq 100); do [ -S /run/containerd/containerd.sock ] && break; sleep 0.1; done
{imports}
"""


def kubelet(name: str, address: str, folder: Path) -> str:
    """The rest of that script."""
    return f"""
while :; do
  {find("kubelet")} --config={folder}/kubelet.yaml --kubeconfig={folder.parent}/{KUBECONFIG} \\
    --hostname-override={name} --node-ip={address} >>{folder}/kubelet.log 2>&1 &
  echo $! >/run/kubelet.pid
  wait $! || true
  sleep 1
done
"""
