"""Turns the nodes of a test cluster into those of a default k3s. The first node is the server.

    cluster = Cluster(2, pods=PODS, services=SERVICES)
    cluster.up([ARCHIVE])
    k3s = K3s(cluster)
    k3s.start()
    k3s.restart(cluster.nodes[0], *WITHOUT_NETWORK)

kubelet, containerd and kube-proxy are real. flannel, its CNI plugin and the policy controller are
stand-ins. The control plane stays outside of the server, so it does not restart with it.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import yaml

from tests.k8s import ordinary_hosts
from tests.k8s.binaries import find
from tests.k8s.cluster import ROOT, Cluster, KubeNode, wait
from tests.k8s.control_plane import end
from tests.k8s.monitoring import FETCH
from tests.migration.stand_in import RANGES, mac

PODS, SERVICES = RANGES["k3s"], "10.43.0.0/16"
WITHOUT_NETWORK = ("--flannel-backend=none", "--disable-network-policy")
DATA = Path("/var/lib/rancher/k3s")
CONF_DIR, BIN_DIR = DATA / "agent/etc/cni/net.d", DATA / "data/cni"
CONTAINERD = DATA / "agent/etc/containerd/config.toml"
_RELEASE = DATA / "data/0123abcd/bin"
_PLUGINS = ("bandwidth", "bridge", "firewall", "host-local", "loopback", "portmap")
_CONFLIST = {
    "name": "cbr0",
    "cniVersion": "1.0.0",
    "plugins": [
        {
            "type": "flannel",
            "delegate": {"hairpinMode": True, "forceAddress": True, "isDefaultGateway": True},
        },
        {"type": "portmap", "capabilities": {"portMappings": True}},
        {"type": "bandwidth", "capabilities": {"bandwidth": True}},
    ],
}
_HERE = Path(__file__).parent
_PYTHON = "/usr/bin/python3"
# The ids in these files are those of the node's own process namespace.
_STOP = """
for name in flannel policies kube-proxy containerd kubelet; do
  [ -e /run/$name.pid ] || continue
  id=$(cat /run/$name.pid) && rm /run/$name.pid
  kill -9 "$id" && while [ -e "/proc/$id" ]; do sleep 0.05; done
done
true
"""


class K3s:
    """The service k3s of each node. Its flags stay until a call gives others."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.server = cluster.nodes[0]
        self._flags: dict[KubeNode, tuple[str, ...]] = {}
        # What the running server tells an agent that starts.
        self._has_flannel = self._has_policies = True

    def start(self, *flags: str) -> None:
        """The first start on all nodes, which have no pods yet. `flags` are the server's."""
        role = {"node-role.kubernetes.io/control-plane": "true"}
        self.cluster.patch(f"/api/v1/nodes/{self.server.name}", {"metadata": {"labels": role}})
        for node in self.cluster.nodes:
            _unpack(node)
            self.restart(node, *(flags if node == self.server else ()))
        if self._has_flannel:
            self.cluster.kubectl("wait", "nodes", "--all", "--for=condition=Ready", "--timeout=90s")

    def restart(self, node: KubeNode, *flags: str) -> None:
        """`systemctl restart k3s`. Pods, devices and rules stay."""
        words = self._configure(node, flags)
        node.exec("sh", "-c", _STOP)
        containerd = f"PATH={ordinary_hosts.containerd_folder(node)}:/usr/sbin:/usr/bin"
        self._spawn(node, "containerd", "env", containerd, "containerd", "-c", str(CONTAINERD))
        self._start_network(node, words)

    def reboot(self, node: KubeNode, *flags: str) -> None:
        """Only the disk stays."""
        self.cluster.power_off(node)
        words = self._configure(node, flags)
        log = node.folder / "kubelet.log"
        log.replace(log.with_suffix(".before"))
        self.cluster.power_on(node, images="pause.tar")
        wait(f"{node.name} has booted", log.exists, 120)
        self._start_network(node, words)

    def flannel_command(self, node: KubeNode) -> list[str]:
        """Also writes the annotations of flannel, which stay when it is turned off."""
        facts = {
            "backend-data": json.dumps(
                {"VNI": 1, "VtepMAC": mac(node.number)}, separators=(",", ":")
            ),
            "backend-type": "vxlan",
            "kube-subnet-manager": "true",
            "public-ip": node.address,
        }
        self._annotate(node, {f"flannel.alpha.coreos.com/{k}": v for k, v in facts.items()})
        nodes = self.cluster.nodes
        subnets = {
            each["metadata"]["name"]: each["spec"]["podCIDR"]
            for each in self.cluster.get("nodes")["items"]
        }
        return [
            *(_PYTHON, str(ROOT / "tests/migration/stand_in.py"), "k3s", f"--index={node.number}"),
            f"--peers={','.join(each.address for each in nodes)}",
            f"--subnets={','.join(subnets[each.name] for each in nodes)}",
        ]

    def policy_command(self, node: KubeNode) -> list[str]:
        """The program that enforces policies."""
        script = _HERE / "policy_controller.py"
        return [_PYTHON, str(script), str(self.cluster.kubeconfig_of_nodes), node.name]

    def _configure(self, node: KubeNode, flags: tuple[str, ...]) -> list[str]:
        """Writes what k3s writes at each start. Returns its arguments."""
        self._flags[node] = flags or self._flags.get(node, ())
        given = [*_flags_of_files(node), *self._flags[node]]
        words = [part for flag in given for part in flag.split("=", 1)]
        if node == self.server:
            self._has_flannel = _values(words, "--flannel-backend")[-1:] != ["none"]
            self._has_policies = "--disable-network-policy" not in words
        role = "server" if node == self.server else "agent"
        self._annotate(
            node, {"k3s.io/node-args": json.dumps([role, *words]), "k3s.io/node-env": "{}"}
        )
        of_boot = node.folder / "containerd.toml"
        lines = of_boot.read_text().splitlines(keepends=True)
        text = "".join(each for each in lines if "bin_dir" not in each and "conf_dir" not in each)
        if self._has_flannel:
            folders = f'    bin_dir = "{BIN_DIR}"\n    conf_dir = "{CONF_DIR}"\n'
            text = text.replace(".cni]\n", f".cni]\n{folders}")
            _write(on_disk(node, CONF_DIR / "10-flannel.conflist"), json.dumps(_CONFLIST))
        of_boot.write_text(text)
        _write(on_disk(node, CONTAINERD), text)
        return words

    def _start_network(self, node: KubeNode, words: list[str]) -> None:
        self._spawn(
            node,
            "kube-proxy",
            str(find("kube-proxy")),
            f"--kubeconfig={self.cluster.kubeconfig_of_nodes}",
            f"--hostname-override={node.name}",
            f"--cluster-cidr={PODS}",
            "--proxy-mode=iptables",
            # These settings belong to the whole machine.
            *("--conntrack-max-per-core=0", "--conntrack-min=0"),
            *(f"--conntrack-tcp-timeout-{state}=0s" for state in ("established", "close-wait")),
            *(f"--{each}" for each in _values(words, "--kube-proxy-arg")),
        )
        checks = [f'{_PYTHON} -c "$1" http://127.0.0.1:{port}/healthz' for port in (10248, 10256)]
        if self._has_flannel:
            self._spawn(node, "flannel", *self.flannel_command(node))
            checks.append("test -e /run/flannel/subnet.env")
        if self._has_policies:
            self._spawn(node, "policies", *self.policy_command(node))
            checks.append("iptables -w -S KUBE-ROUTER-FORWARD")
        script = " && ".join([*checks, "ctr version", "echo runs"])
        wait(
            f"k3s runs on {node.name}",
            lambda: node.exec("sh", "-c", script, "sh", FETCH, check=False).endswith("runs\n"),
        )

    def _spawn(self, node: KubeNode, name: str, *argv: str) -> None:
        end(node.folder / f"{name}.process")
        script = f'echo $$ >/run/{name}.pid; exec "$@"'
        self.cluster.start_program(node, name, "sh", "-c", script, "sh", *argv)

    def _annotate(self, node: KubeNode, annotations: dict[str, str]) -> None:
        self.cluster.patch(f"/api/v1/nodes/{node.name}", {"metadata": {"annotations": annotations}})


def on_disk(node: KubeNode, path: Path) -> Path:
    """Where the test sees a path below the node's /var/lib/rancher."""
    return node.folder / "rancher" / path.relative_to(DATA.parent)


def _unpack(node: KubeNode) -> None:
    """A host of k3s has nothing in the default CNI folders."""
    for path in (*node.folder.glob("cni-conf/*"), *node.folder.glob("cni-bin/*")):
        path.unlink()
    ordinary_hosts.give_folders(node, 0)
    for folder in (_RELEASE, BIN_DIR):
        on_disk(node, folder).mkdir(parents=True)
    sources = {name: ordinary_hosts.PLUGINS / name for name in _PLUGINS}
    for name, source in (sources | {"flannel": _HERE / "flannel_plugin.py"}).items():
        shutil.copy(source, on_disk(node, _RELEASE / name))
        on_disk(node, BIN_DIR / name).symlink_to(_RELEASE / name)


def _flags_of_files(node: KubeNode) -> Iterator[str]:
    """A later file replaces a key, or extends it if the key ends with `+`."""
    folder = node.folder / "rancher-settings/k3s"
    settings: dict[str, list[object]] = {}
    for path in (*folder.glob("config.yaml"), *sorted(folder.glob("config.yaml.d/*.yaml"))):
        for key, value in yaml.safe_load(path.read_text()).items():
            before = settings.get(key[:-1], []) if key.endswith("+") else []
            settings[key.rstrip("+")] = before + (value if isinstance(value, list) else [value])
    for key, values in settings.items():
        yield from (f"--{key}={'true' if each is True else each}" for each in values)


def _values(words: list[str], flag: str) -> list[str]:
    return [words[place + 1] for place, word in enumerate(words) if word == flag]


def _write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
