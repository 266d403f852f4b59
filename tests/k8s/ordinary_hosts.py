"""What other software has left on the nodes, as on the hosts of an ordinary cluster.

All nodes have Docker's firewall, and CNI folders of another user, as with Kubespray.

| node1 | a conflist of podman; its plugins are absolute links, as with k3s and MicroK8s |
| node2 | containerd 2, which calls STATUS; no plugin at all |
| others | a conflist of podman; copies of the plugins |
"""

import json
import os
import shutil
import subprocess
from pathlib import Path

LEFTOVER = "87-podman-bridge.conflist"
# The rule also drops answers to this port. SNAT gives ordinary clients no port below 1024.
FORBIDDEN_PORT = 543
OWNER = 999
FIREWALL = f"""
for tool in iptables ip6tables; do
  $tool -N DOCKER-USER
  $tool -A DOCKER-USER -p tcp --dport {FORBIDDEN_PORT} -j DROP
  $tool -A FORWARD -j DOCKER-USER
  $tool -P FORWARD DROP
done
"""
PLUGINS = Path("/usr/lib/cni")
_BRIDGE = {
    "type": "bridge",
    "bridge": "cni-podman0",
    "isGateway": True,
    "ipam": {"type": "host-local", "subnet": "10.88.0.0/16"},
}
_UNPACK = Path(__file__).parents[2] / "scripts" / "unpack-debian-packages"


def is_bare(node):
    return node.number == 2


def furnish(node):
    """Fills the CNI folders of a new machine."""
    if not is_bare(node):
        conflist = {"cniVersion": "0.4.0", "name": "podman", "plugins": [_BRIDGE]}
        (node.folder / "cni-conf" / LEFTOVER).write_text(json.dumps(conflist))
        place = os.symlink if node.number == 1 else shutil.copy
        for plugin in PLUGINS.iterdir():
            place(plugin, node.folder / "cni-bin" / plugin.name)
    give_folders(node, OWNER)


def give_folders(node, owner):
    for name in ("cni-bin", "cni-conf"):
        os.chown(node.folder / name, owner, owner)


def containerd_folder(node):
    """Where the programs of this node's runtime are."""
    return newer_containerd() if is_bare(node) else "/usr/bin"


def newer_containerd():
    return subprocess.check_output([_UNPACK, "forky", "containerd"], text=True).strip() + "/usr/bin"
