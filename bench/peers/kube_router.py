"""flannel's data path with the reference plugin `bridge`, alone or with kube-router's policies."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from bench import flannel
from bench.peers import machine, programs
from bench.peers.network import MTU, Network, write_conflist
from bench.plugin import REFERENCE_DIR
from weave_lab import layout
from weave_lab.command import check

_OPTIONS = "--run-router=false", "--run-service-proxy=false", "--enable-cni=false"


@dataclass(frozen=True, slots=True)
class Flannel:
    folder: Path
    has_policies: bool

    @property
    def name(self) -> str:
        return "flannel with kube-router" if self.has_policies else "flannel, no policies"

    def start(self, network: Network) -> None:
        for node in network.lab.nodes():
            machine.confine(node)
            number = node.layout.number
            check([*node.enter(), "sysctl", *flannel.SYSCTLS])
            for command in flannel.node_commands(number, layout.UNDERLAY_IPV4, MTU):
                check([*node.enter(), *command])
            for name in ("bridge", "host-local"):
                (node.layout.bin_dir / name).symlink_to(REFERENCE_DIR / name)
            ranges, routes = [[{"subnet": f"10.244.{number}.0/24"}]], [{"dst": flannel.PODS}]
            config = {"type": "bridge", "mtu": MTU, "hairpinMode": True, "isDefaultGateway": True}
            ipam = {"type": "host-local", "ranges": ranges, "routes": routes}
            write_conflist(node, "0.3.1", config | {"ipam": ipam})
            if self.has_policies:
                own = f"--hostname-override={node.name}", f"--kubeconfig={network.api.kubeconfig}"
                network.launch(node, "kube-router", [*self._command(), *_OPTIONS, *own], {})

    def finish(self, network: Network) -> None:
        network.add_kube_proxy_rule()

    def describe(self, network: Network) -> str:
        path = "the devices, routes and rules of flannel 0.28, made by hand"
        if not self.has_policies:
            return path
        done = network.lab.node("n1").exec([*self._command(), "--version"])
        version = (done.stdout + done.stderr).partition("version ")[2].partition(",")[0]
        return f"{version}; `{' '.join(_OPTIONS)}`; {path}"

    def _command(self) -> list[str]:
        return [
            *machine.WITHOUT_MODULES,
            str(programs.seen_from_nodes(self.folder) / "kube-router"),
        ]
