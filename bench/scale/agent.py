"""The real agent: starts its services as the chart does, and reads what they know and use."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from pyroute2 import netns

from bench.processes import pid_of, processor_s, pss_mb
from bench.scale.cluster import HTTP
from weave_lab import Lab, LabError, api_server, processes, service_view, services
from weave_lab.command import check
from weave_lab.host import Trait

_SERVICES = (*services.SERVICES, services.NPC)
_PORTS = {
    "gossip": 6786,
    "ipam": 6787,
    "router": 6784,
    "cni-shim": 6788,
    "npc": 6781,
    "weave": 6780,
}
_CHART = {
    "WEAVE_RANGE_FROM_CLUSTER": "true",
    "WEAVE_KUBE_NAMESPACE": "kube-system",
    "WEAVE_MULTICAST": "true",
    "WEAVE_RESERVE_MTU": "true",
    "WEAVE_UNKNOWN_PODS": "retry",
    "NO_MASQ_LOCAL": "true",
    "EXPECT_NPC": "true",
    "IPALLOC_RANGE": "",
}
_PROBE_S = 5
_ADDRESS = r"\d+\.\d+\.\d+\.\d+"

# A figure for each service.
Shares = dict[str, float]


class Agent:
    """Its processes end with the lab."""

    def __init__(
        self,
        lab: Lab,
        api_address: str,
        secret: str,
        name: str = "n1",
        settings: Mapping[str, str] | None = None,
    ) -> None:
        self.node = node = replace(lab.node(name), traits=frozenset([Trait.KUBERNETES]))
        variables = api_server.environment(node.layout) | _CHART | dict(settings or {})
        variables["WEAVE_KUBE_API_SERVER"] = api_address
        node.launch("gossip", environment=variables | {"WEAVE_PASSWORD": secret})
        for service in _SERVICES:
            node.launch(service.name, environment=variables)
        self.pids = {service.name: pid_of(node, service) for service in _SERVICES}
        view = service_view.command(read_only_sysctls=False, account=lab.layout.account_dir)
        with (node.layout.log_dir / "weave.log").open("ab") as log:
            self.pids["weave"] = processes.spawn(
                [*node.enter(), *view, view[0], "-m", "weave_cli.sidecar"],
                node.environment() | variables,
                stdout=log.fileno(),
                stderr=log.fileno(),
            )
        processes.ProcessRecord.of(self.pids["weave"]).save(node.record_path("weave"))

    def cpu_s(self) -> Shares:
        return {name: processor_s(pid) for name, pid in self.pids.items()}

    def memory_mib(self) -> Shares:
        return {name: pss_mb(pid) for name, pid in self.pids.items()}

    def peak_mib(self) -> Shares:
        """The highest RSS. Unlike PSS it counts shared libraries in each process."""
        texts = {name: Path(f"/proc/{pid}/status").read_text() for name, pid in self.pids.items()}
        return {
            name: int(text.split("VmHWM:")[1].split()[0]) / 1024 for name, text in texts.items()
        }

    def check_alive(self) -> None:
        for name, pid in self.pids.items():
            if os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT):
                log = (self.node.layout.log_dir / f"{name}.log").read_text()
                raise LabError(f"{name} has ended: {log[-2000:]}")

    def unready(self) -> list[str]:
        """The services whose readiness probe fails."""
        return [name for name in _PORTS if self._get(name, "readyz") is None]

    def metric(self, service: str, pattern: str) -> int:
        """The sum of the samples that begin with a regular expression."""
        found = re.findall(rf"(?m)^{pattern}.* (\S+)$", self._get(service, "metrics") or "")
        return int(sum(map(float, found)))

    def routes(self) -> dict[str, str]:
        """The gateway of each block."""
        return dict(self._find(rf"({_ADDRESS}/\d+) via ({_ADDRESS})", "ip", "route"))

    def fdb(self) -> dict[str, str]:
        """The tunnel end of each MAC address."""
        return dict(self._find(rf"(?m)^(\S+) .*dst ({_ADDRESS})", "bridge", "fdb"))

    def policy_addresses(self) -> set[str]:
        """All addresses in npc's table."""
        found = self._find(f"({_ADDRESS})(.?)", "nft", "list", "table", "inet", "weave-npc")
        return {address for address, _ in found}

    def _find(self, pattern: str, *command: str) -> list[tuple[str, str]]:
        return re.findall(pattern, check([*self.node.enter(), *command]))

    def _get(self, service: str, path: str) -> str | None:
        url = f"http://127.0.0.1:{_PORTS[service]}/{path}"
        # The thread ends, and with it its stay in the node's network namespace.
        with ThreadPoolExecutor(1, "", netns.setns, (self.node.layout.netns, 0)) as inside:
            try:
                with inside.submit(HTTP.open, url, None, _PROBE_S).result() as page:
                    return str(page.read().decode())
            except OSError:
                return None
