"""A real Kubernetes of some nodes on one machine, and nothing is pulled.

Each node is a network, mount and process namespace of its own with containerd and kubelet. One
control plane runs beside the clients, in the namespace of `enclosure`.

    python -m tests.k8s.cluster up 3 | down | download | kubectl ARGS... | helm ARGS...
"""

from __future__ import annotations

import contextlib
import ipaddress
import json
import shutil
import socket
import ssl
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.k8s import boot, certificates, enclosure, ordinary_hosts
from tests.k8s.binaries import PACKAGES, find, find_all
from tests.k8s.control_plane import ControlPlane, end, spawn
from tests.k8s.processor_time import share_with_containers
from weave_lab import containerd, pause
from weave_lab.processes import ProcessRecord

ROOT = Path(__file__).resolve().parents[2]
FOLDER = Path("/var/tmp/weave-kube")
BRIDGE = f"{enclosure.LINKS}0"
UNDERLAY = "10.98.0"
HOST = f"{UNDERLAY}.254"
# The pod CIDR of many guides, and the Services of k3s. These are inside of Weave Net's range.
PODS = "10.244.0.0/16"
SERVICES = "10.43.0.0/16"
# A test starts it on the first node. It has no TLS.
REGISTRY = f"{UNDERLAY}.1:5000"
# Pods of network-policy-api's suite listen at these ports of a node, which are ephemeral ones.
HOST_NETWORK_PORTS = "34345-34352"
TOKEN = "admin-of-a-test-cluster"


class ClusterError(Exception):
    """A condition did not become true in time, or a command failed."""


def run(*argv: str, check: bool = True, stdin: str = "", timeout_s: float = 120) -> str:
    """The standard output of a command. Raises ClusterError with its standard error."""
    done = subprocess.run(
        argv, input=stdin, capture_output=True, text=True, check=False, timeout=timeout_s
    )
    if check and done.returncode:
        raise ClusterError(f"{' '.join(argv)}: {done.stderr.strip() or done.stdout.strip()}")
    return done.stdout


def wait(what: str, condition: Callable[[], object], timeout_s: float = 60) -> float:
    """Waits for a condition and returns the seconds. Raises ClusterError."""
    start = time.monotonic()
    while not condition():
        if time.monotonic() - start > timeout_s:
            raise ClusterError(f"not after {timeout_s:g} s: {what}")
        # Most conditions start kubectl, which takes the processors from the cluster.
        time.sleep(0.5)
    return time.monotonic() - start


@dataclass(frozen=True)
class KubeNode:
    """One node. `number` starts at 1."""

    number: int

    @property
    def name(self) -> str:
        return f"node{self.number}"

    @property
    def netns(self) -> str:
        return f"wk-{self.number}"

    @property
    def address(self) -> str:
        return f"{UNDERLAY}.{self.number}"

    @property
    def folder(self) -> Path:
        return FOLDER / self.name

    @property
    def record(self) -> Path:
        return self.folder / "boot.process"

    def enter(self) -> list[str]:
        """The command that enters the node's namespaces, without the program."""
        # `nsenter` starts `unshare --fork`, so the node's first process is the
        # child of the recorded one.
        parent = ProcessRecord.load(self.record).pid
        (first,) = Path(f"/proc/{parent}/task/{parent}/children").read_text().split()
        return ["nsenter", f"--target={first}", "--mount", "--net", "--pid", "--"]

    def exec(self, *argv: str, check: bool = True, timeout_s: float = 60) -> str:
        """Runs a program in the node's namespaces."""
        return run(*self.enter(), *argv, check=check, timeout_s=timeout_s)


class Cluster:
    """A cluster. All its facts are on the disk, so any number of these objects may exist.

    Raises NotEnclosed in a process that can reach other machines.
    """

    def __init__(self, count: int = 3, pods: str = PODS, services: str = SERVICES) -> None:
        enclosure.require()
        self.nodes = [KubeNode(number) for number in range(1, count + 1)]
        self.kubeconfig = FOLDER / "kubeconfig"
        self.kubeconfig_of_nodes = FOLDER / boot.KUBECONFIG
        self.images = FOLDER / "images"
        self._control_plane = ControlPlane(FOLDER, HOST, services)
        self._pods = pods
        self._api_service = str(ipaddress.ip_network(services)[1])

    def kubectl(self, *argv: str, check: bool = True, stdin: str = "") -> str:
        """Runs kubectl."""
        program = str(find("kubectl"))
        return run(program, "--kubeconfig", str(self.kubeconfig), *argv, check=check, stdin=stdin)

    def get(self, *argv: str) -> Any:
        """`kubectl get -o json`."""
        return json.loads(self.kubectl("get", *argv, "-o", "json"))

    def patch(self, path: str, changes: Any) -> None:
        """Merges changes into an object. This is faster than kubectl."""
        headers = {
            "Authorization": f"Bearer {TOKEN}",
            "Content-Type": "application/merge-patch+json",
        }
        request = urllib.request.Request(
            f"https://{HOST}:6443{path}", json.dumps(changes).encode(), headers, method="PATCH"
        )
        context = ssl.create_default_context(cafile=str(FOLDER / "ca.crt"))
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        with urllib.request.urlopen(request, timeout=30, context=context) as answer:
            answer.read()

    def helm(self, *argv: str, stdin: str = "", timeout_s: float = 300) -> str:
        """Runs Helm against the cluster."""
        options = ["--kubeconfig", str(self.kubeconfig), "-n", "kube-system"]
        return run(str(find("helm")), *argv, *options, stdin=stdin, timeout_s=timeout_s)

    # Start and end of the cluster

    def up(self, images: Sequence[Path]) -> None:
        """Creates everything. The nodes are registered, and have no weave-net yet."""
        self.lay_out(images)
        self._control_plane.start_store()
        self.start_api_server()
        share_with_containers(len(self.nodes))
        for node in self.nodes:
            self.start_node(node)
        # Each node unpacks the images first.
        count = len(self.nodes)
        wait("nodes are registered", lambda: len(self.get("nodes")["items"]) == count, 240)

    def lay_out(self, images: Sequence[Path]) -> None:
        """Replaces any former cluster by the files and the underlay of this one."""
        self.down()
        enclosure.publish()
        FOLDER.mkdir(mode=0o755)
        certificates.write(FOLDER, [self._api_service, HOST, "127.0.0.1"])
        (FOLDER / "tokens.csv").write_text(f"{TOKEN},admin,admin,system:masters\n")
        # With loopback, a client that takes this file outside of the enclosure calls no stranger.
        self.kubeconfig.write_text(boot.kubeconfig("127.0.0.1", FOLDER, TOKEN))
        self.kubeconfig_of_nodes.write_text(boot.kubeconfig(HOST, FOLDER, TOKEN))
        pause.write_archive(self.images / "pause.tar")
        for image in images:
            (self.images / image.name).symlink_to(image)
        # Without a MAC of its own, a bridge takes the lowest of its ports. A node's power cut
        # could then change it, and the other nodes would lose their default gateway for a while.
        run("ip", "link", "add", BRIDGE, "address", "02:00:0a:62:00:fe", "type", "bridge")
        run("ip", "addr", "add", f"{HOST}/24", "dev", BRIDGE)
        run("ip", "link", "set", BRIDGE, "up")

    def down(self) -> None:
        """Removes everything. Can be repeated."""
        for record in (*FOLDER.glob("*.process"), *FOLDER.glob("*/boot.process")):
            end(record)
        for path in Path("/run/netns").glob("wk-*"):
            run("ip", "netns", "del", path.name, check=False)
        # Closing TCP sockets keep a deleted namespace, and so its veth, for a minute or more.
        for _, link in socket.if_nameindex():
            if link.startswith(enclosure.LINKS):
                run("ip", "link", "del", link, check=False)
        time.sleep(0.5)
        for group in sorted(Path("/sys/fs/cgroup").glob("**/k8s.io/**/"), reverse=True):
            # Only empty folders can be removed, so those of other runtimes stay.
            with contextlib.suppress(OSError):
                group.rmdir()
        for mounts in sorted(_mounts_below(FOLDER), reverse=True):
            run("umount", "--lazy", mounts, check=False)
        shutil.rmtree(FOLDER, ignore_errors=True)

    def start_node(
        self, node: KubeNode, copy_of: KubeNode | None = None, images: str = "*.tar"
    ) -> None:
        """Creates a new machine and boots it. It may get a copy of another one's /var/lib/weave."""
        node.folder.mkdir()
        for folder in (*boot.FOLDERS.values(), "manifests"):
            (node.folder / folder).mkdir()
        self.furnish(node)
        (node.folder / "containerd.toml").write_text(
            containerd.configuration(Path("/var/lib/containerd"))
            + boot.plain_registry(REGISTRY, node.folder / "hosts")
        )
        kubelet = f"{boot.KUBELET}staticPodPath: {node.folder / 'manifests'}\n"
        (node.folder / "kubelet.yaml").write_text(kubelet)
        if copy_of is not None:
            run("cp", "--archive", str(copy_of.folder / "weave"), str(node.folder))
        self.power_on(node, images)

    def furnish(self, node: KubeNode) -> None:
        """Fills the disk of a new machine."""
        ordinary_hosts.furnish(node)

    def power_on(self, node: KubeNode, images: str = "*.tar") -> None:
        """Boots a machine from its disk: namespaces, containerd with the images, and a kubelet."""
        run("ip", "netns", "add", node.netns)
        run("ip", "-n", node.netns, "link", "set", "lo", "up")
        self.connect(node)
        enter = ["nsenter", f"--net=/run/netns/{node.netns}"]
        run(*enter, "sysctl", "-qw", f"net.ipv4.ip_local_reserved_ports={HOST_NETWORK_PORTS}")
        self.lead_to_api_server(enter)
        script = node.folder / "boot.sh"
        run(*enter, "sh", "-ec", ordinary_hosts.FIREWALL)
        archives = sorted(self.images.glob(images))
        runtime = ordinary_hosts.containerd_folder(node)
        script.write_text(self.boot_script(node, archives, runtime))
        private = [
            "unshare",
            "--mount",
            "--pid",
            "--fork",
            "--kill-child",
            "--propagation",
            "private",
        ]
        spawn(node.folder / "boot.log", node.record, *enter, *private, "bash", str(script))

    def connect(self, node: KubeNode) -> None:
        """Gives a machine its link, its address and its default route."""
        plug_in(node.netns, "eth0", node.address, HOST, f"{enclosure.LINKS}u{node.number}")

    def lead_to_api_server(self, enter: Sequence[str]) -> None:
        """Makes the Service of the API server work on a machine."""
        run(*enter, "nft", "-f", "-", stdin=boot.api_service_rules(self._api_service, HOST))

    def boot_script(self, node: KubeNode, archives: Sequence[Path], runtime: str) -> str:
        """The script of a machine's first process."""
        machine = boot.machine(node.folder, archives, runtime)
        return machine + boot.kubelet(node.name, node.address, node.folder)

    def remove_machine(self, node: KubeNode) -> None:
        """Removes a machine with its disk. Its Node object stays."""
        self.power_off(node)
        shutil.rmtree(node.folder)

    def power_off(self, node: KubeNode) -> None:
        """Ends a machine at once. Its disk and its Node object stay."""
        end(node.record)
        # The end of the first process in a PID namespace ends all others, after some time.
        wait(f"processes of {node.name} end", lambda: not _uses(node.folder))
        # The namespace may outlive its name, and would keep the link.
        run("ip", "link", "del", f"{enclosure.LINKS}u{node.number}", check=False)
        run("ip", "netns", "del", node.netns)
        # A real boot ends its control groups. With them, the next kubelet never registers.
        for container in node.folder.glob("containerd/io.containerd.grpc.v1.cri/*/*"):
            for group in _control_groups(container.name):
                with contextlib.suppress(OSError):
                    group.rmdir()

    def restart_kubelet(self, node: KubeNode) -> None:
        """Kills the kubelet, and the node starts it again. Containers continue."""
        # The process ids are those of the node's namespace, so no other process is found.
        node.exec("pkill", "-9", "-x", "kubelet")

    def start_program(self, node: KubeNode, name: str, *argv: str) -> None:
        """Starts a program in the node's namespaces. It ends with the node."""
        spawn(node.folder / f"{name}.log", node.folder / f"{name}.process", *node.enter(), *argv)

    def start_api_server(self) -> None:
        """Starts the API server and, once it answers, the controllers and the scheduler."""
        self._control_plane.start_api_server()
        wait("the API server is ready", self.answers, 120)
        self._control_plane.start_controllers(self._pods)

    def answers(self) -> bool:
        """Whether the API server is ready."""
        return self.kubectl("get", "--raw", "/readyz", check=False) == "ok"

    def stop_api_server(self) -> None:
        """Kills the API server, and the programs that would lose their leader lease without it.

        A controller that outlived the outage would see stale heartbeats, and mark all pods
        as not ready at some moment after it.
        """
        for name in ("controllers", "scheduler", "api"):
            end(FOLDER / f"{name}.process")


def plug_in(netns: str, device: str, address: str, gateway: str, port: str) -> None:
    """Connects a namespace to the underlay. `port` is the link's name on the bridge."""
    run("ip", "link", "add", port, "type", "veth", "peer", "name", device, "netns", netns)
    run("ip", "link", "set", port, "master", BRIDGE, "up")
    configure(netns, device, address, gateway)


def configure(netns: str, device: str, address: str, gateway: str) -> None:
    """Gives a device its address in a /24, and the default route."""
    run("ip", "-n", netns, "addr", "add", f"{address}/24", "dev", device)
    run("ip", "-n", netns, "link", "set", device, "up")
    run("ip", "-n", netns, "route", "add", "default", "via", gateway)


def download_programs() -> None:
    """Gets the programs of a cluster. In the enclosure, this works only if they are there."""
    find_all(list(PACKAGES))
    ordinary_hosts.newer_containerd()


def _control_groups(container):
    """A search of all folders would fail if another container ends meanwhile."""
    root = Path("/sys/fs/cgroup")
    return [parent / "k8s.io" / container for parent in (root, *root.iterdir())]


def _uses(folder: Path) -> bool:
    """Whether a process runs whose command line contains the folder."""
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            if f"{folder}/".encode() in path.read_bytes():
                return True
    return False


def _mounts_below(folder: Path) -> list[str]:
    lines = Path("/proc/self/mounts").read_text().splitlines()
    return [line.split()[1] for line in lines if line.split()[1].startswith(f"{folder}/")]


def main() -> None:
    """The command line."""
    if sys.argv[1:2] in (["up"], ["download"]):
        download_programs()
    enclosure.enter()
    cluster = Cluster()
    match sys.argv[1:]:
        case ["up", *count]:
            cluster = Cluster(int(count[0]) if count else 3)
            cluster.up([ROOT / "build" / "images" / "weave-net.tar"])
            print(cluster.kubectl("get", "nodes", "-o", "wide"))
        case ["download"]:
            pass
        case ["down"]:
            cluster.down()
        case ["kubectl", *rest]:
            print(cluster.kubectl(*rest), end="")
        case ["helm", *rest]:
            print(cluster.helm(*rest), end="")
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
