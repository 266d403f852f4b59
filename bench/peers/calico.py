"""Calico with its Kubernetes datastore, started as its manifest for VXLAN does."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import yaml

from bench import settings, web_server
from bench.peers import machine, programs
from bench.peers.network import MTU, Network, write_conflist
from bench.plugin import BenchError
from tests.waiting import wait_until
from weave_lab import Node
from weave_lab.cni import BIN_DIR
from weave_lab.command import check

_AGENT = f"{BIN_DIR}/calico-node"
_CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
_USUAL = {
    "DATASTORE_TYPE": "kubernetes",
    "WAIT_FOR_DATASTORE": "true",
    "CALICO_NETWORKING_BACKEND": "vxlan",
    "CLUSTER_TYPE": "k8s,bgp",
    "IP": "autodetect",
    "CALICO_IPV4POOL_IPIP": "Never",
    "CALICO_MANAGE_CNI": "false",
    "FELIX_DEFAULTENDPOINTTOHOSTACTION": "ACCEPT",
    "FELIX_IPV6SUPPORT": "false",
    "FELIX_HEALTHENABLED": "true",
    # The image has these in a file.
    "FELIX_METADATAADDR": "None",
    "FELIX_LOGFILEPATH": "None",
    "FELIX_LOGSEVERITYSYS": "None",
}
# Otherwise Felix reports its usage, and mounts the machine's cgroups to remove programs there.
_HARMLESS = {
    "FELIX_USAGEREPORTINGENABLED": "false",
    "FELIX_DebugSkipCTLBCleanup": "true",
    "FELIX_XDPENABLED": "false",
    "CALICO_CGROUP_PATH": "/proc/no-cgroups",
}
# With the defaults of the last three, this mode changes the whole machine.
_EBPF = {
    "FELIX_BPFENABLED": "true",
    "FELIX_BPFCONNECTTIMELOADBALANCING": "Disabled",
    "FELIX_BPFDISABLEUNPRIVILEGED": "false",
    "FELIX_BPFJITHARDENING": "Strict",
}
_SHOW_OBJECTS = """
mkdir -p /run/lib/calico
ln -s "$1" /run/lib/calico/bpf
mount -t overlay -o lowerdir=/run/lib:/usr/lib overlay /usr/lib
"""


@dataclass(frozen=True, slots=True)
class Calico:
    folder: Path
    is_ebpf: bool
    is_direct: bool
    has_policies = True

    @property
    def name(self) -> str:
        return f"Calico {'eBPF' if self.is_ebpf else 'iptables'}{', no tunnel' * self.is_direct}"

    def start(self, network: Network) -> None:
        self._add_crds(network)
        nodes = network.lab.nodes()
        for node in nodes:
            self._install(network, node)
            self._run(network, node, "-startup")
            self._run(network, node, "-allocate-tunnel-addrs", "-allocate-tunnel-addrs-run-once")
            for part in ("felix", "node-services"):
                command = [*machine.WITHOUT_MODULES, _AGENT, f"-{part}"]
                network.launch(node, part, command, self._variables(network, node))
        probe = ["env", "FELIX_HEALTHENABLED=true", _AGENT, "-felix-ready"]
        wait_until(lambda: not any(n.exec(probe).returncode for n in nodes), state=network.logs)

    def finish(self, network: Network) -> None:
        route = check(
            [*network.lab.node("n1").enter(), "ip", "route", "get", network.server.address]
        )
        if ("dev eth0" in route) != self.is_direct:
            raise BenchError(f"{self.name} has the wrong route: {route}")
        if self.is_ebpf:
            _add_service(network)
        else:
            network.add_kube_proxy_rule()

    def describe(self, network: Network) -> str:
        version = self._run(network, network.lab.node("n1"), "-v").split()
        changed = ", ".join(f"`{name}={value}`" for name, value in self._settings().items())
        return f"{version[1] if len(version) > 1 else ' '.join(version)}; {changed}"

    def _settings(self) -> dict[str, str]:
        """Those that differ from the manifest or its defaults, and the mode of the pool."""
        own = {
            # CrossSubnet has no tunnel between nodes of one subnet.
            "CALICO_IPV4POOL_VXLAN": "CrossSubnet" if self.is_direct else "Always",
            # On a node without rules, Felix would take legacy iptables.
            "FELIX_IPTABLESBACKEND": "nft",
        }
        return own | (_EBPF if self.is_ebpf else {}) | _HARMLESS

    def _variables(self, network: Network, node: Node) -> dict[str, str]:
        own = {"NODENAME": node.name, "FELIX_FELIXHOSTNAME": node.name}
        return _USUAL | self._settings() | own | {"KUBECONFIG": str(network.api.kubeconfig)}

    def _run(self, network: Network, node: Node, *arguments: str) -> str:
        variables = [f"{name}={value}" for name, value in self._variables(network, node).items()]
        done = node.exec(["env", *variables, *machine.WITHOUT_MODULES, _AGENT, *arguments])
        if done.returncode:
            output = (done.stdout + done.stderr)[-1000:]
            raise BenchError(f"calico-node {arguments[0]} has failed: {output}")
        return done.stdout

    def _add_crds(self, network: Network) -> None:
        items = yaml.load_all((self.folder / programs.MANIFEST).read_text(), yaml.CSafeLoader)
        crds = [item for item in items if item and item["kind"] == "CustomResourceDefinition"]
        for crd in crds:
            network.api.request("POST", _CRDS, crd)
        lists = [
            f"/apis/{spec['group']}/{spec['versions'][0]['name']}/{spec['names']['plural']}"
            for spec in (crd["spec"] for crd in crds)
        ]
        wait_until(lambda: all(map(network.api.has, lists)))

    def _install(self, network: Network, node: Node) -> None:
        machine.confine(node)
        folder = programs.seen_from_nodes(self.folder)
        for name in ("calico-node", "calico", "calico-ipam"):
            (node.layout.bin_dir / name).symlink_to(folder / name.removesuffix("-ipam"))
        check([*node.enter(), "mkdir", "-p", "/var/lib/calico", "/run/calico"])
        if self.is_ebpf:
            check([*node.enter(), "sh", "-ec", _SHOW_OBJECTS, "show", str(folder / "bpf")])
        config = {
            "type": "calico",
            "log_level": "info",
            "log_file_path": "/var/log/calico/cni/cni.log",
            "datastore_type": "kubernetes",
            "nodename": node.name,
            "mtu": MTU,
            "ipam": {"type": "calico-ipam"},
            "policy": {"type": "k8s"},
            "kubernetes": {"kubeconfig": str(network.api.kubeconfig)},
        }
        write_conflist(node, "0.3.1", config)


def _add_service(network: Network) -> None:
    """The eBPF mode replaces kube-proxy, and its packets pass no NAT rule."""
    ports = [{"port": web_server.PORT}]
    service = {"metadata": {"name": "web"}, "spec": {"clusterIP": settings.SERVICE, "ports": ports}}
    endpoints = {
        "metadata": {"name": "web", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4",
        "ports": ports,
        "endpoints": [
            {"addresses": [network.server.address], "nodeName": network.server.node.name}
        ],
    }
    network.api.request("POST", "/api/v1/namespaces/default/services", service)
    slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
    network.api.request("POST", slices, endpoints)
