"""What the objects of a cluster add to the record, so that rules are right on every node."""

from __future__ import annotations

import ipaddress
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from weave_model.workloads import JOB_NAME, Workload, stable_labels, workload_of

Object = Mapping[str, Any]
Labels = Mapping[str, str]
# A protocol and a number.
Port = tuple[str, int]


@dataclass(slots=True)
class Running:
    """The pods of a workload."""

    labels: list[Labels] = field(default_factory=list)
    named_ports: dict[str, Port] = field(default_factory=dict)
    # Those that the kubelet calls. None: unknown.
    probed: set[int] | None = None
    # The ports of the pods to which a hostPort leads.
    host_ports: set[Port] = field(default_factory=set)
    # All labels of each pod. A Service may select one pod, or one revision.
    pods: list[Labels] = field(default_factory=list)

    def number_of(self, protocol: str, port: int | str) -> int:
        """Resolves the name of a port. The result is 0 if the pods have no such port."""
        if not isinstance(port, str):
            return port
        declared, number = self.named_ports.get(port, (protocol, 0))
        return number if declared == protocol else 0


@dataclass(frozen=True, slots=True)
class Service:
    """`targets`: the protocol, and the number or name of each port of the pods."""

    namespace: str
    name: str
    selector: Labels
    addresses: tuple[str, ...]
    targets: tuple[tuple[str, int | str], ...]
    # Clients outside the cluster can reach it.
    is_exposed: bool
    # They keep their addresses.
    is_local: bool
    has_dns: bool
    # For each of the targets. 0: it has none.
    node_ports: tuple[int, ...]
    # Its own port for each of the targets.
    ports: tuple[int, ...]
    # The only clients that its load balancer admits. Empty: all.
    source_ranges: tuple[str, ...]

    def ports_of(self, workload: Workload, running: Running) -> dict[Port, int]:
        """Those of a workload that are behind this Service, each with its node port."""
        wanted = self.selector.items()
        is_behind = wanted and any(wanted <= each.items() for each in running.pods)
        if not is_behind or workload.namespace != self.namespace:
            return {}
        both = zip(self.targets_in(running), self.node_ports, strict=True)
        return {target: at for target, at in both if target[1]}

    def targets_in(self, running: Running) -> list[Port]:
        """For each of its ports. The number is 0 if the pods have no port of that name."""
        return [(protocol, running.number_of(protocol, port)) for protocol, port in self.targets]


@dataclass(slots=True)
class Facts:
    """Any part may be empty. Rules then follow the record alone."""

    running: defaultdict[Workload, Running] = field(default_factory=lambda: defaultdict(Running))
    services: list[Service] = field(default_factory=list)
    node_addresses: set[str] = field(default_factory=set)
    # Those behind the Service `kubernetes`.
    api_addresses: set[str] = field(default_factory=set)
    api_ports: set[int] = field(default_factory=set)
    # The addresses at which node-local-dns answers on each node.
    dns_caches: set[str] = field(default_factory=set)
    # The namespaces, names and ports of the Services that the API server calls.
    webhooks: set[tuple[str, str, int]] = field(default_factory=set)
    # The labels in the pod templates of workloads, also of those that have no pod now.
    declared: dict[Workload, Labels] = field(default_factory=dict)
    namespaces: dict[str, Labels] = field(default_factory=dict)

    def add_labels(self, namespace: str, pod: str, labels: Labels) -> Running:
        """Takes a pod of which nothing else is known."""
        workload = workload_of(namespace, pod, labels)
        running = self.running[workload]
        running.pods.append(labels)
        if (stable := stable_labels(workload, labels)) not in running.labels:
            running.labels.append(stable)
        return running

    def add_pod(self, pod: Object) -> None:
        """Takes an object. Policies select no pod with the host's network."""
        metadata, spec = pod["metadata"], pod["spec"]
        if pod["status"].get("phase") in ("Succeeded", "Failed"):
            return
        if spec.get("hostNetwork"):
            # Each workload gets a rule for a cache, so a tenant must not be able to declare one.
            if metadata["namespace"] == "kube-system":
                self.dns_caches.update(a for each in spec["containers"] for a in _cached_at(each))
            return
        running = self.add_labels(
            metadata["namespace"], metadata["name"], metadata.get("labels", {})
        )
        running.probed = running.probed or set()
        for container in (*spec["containers"], *spec.get("initContainers", ())):
            ports = container.get("ports", ())
            running.named_ports |= {e["name"]: _port(e) for e in ports if "name" in e}
            running.probed.update(running.number_of("TCP", p) for p in _probed(container))
            running.host_ports.update(_port(e) for e in ports if e.get("hostPort"))

    def add_controller(self, controller: Object) -> None:
        """Takes a Deployment, StatefulSet, DaemonSet or CronJob."""
        metadata, spec = controller["metadata"], controller["spec"]
        template = spec.get("jobTemplate", controller)["spec"]["template"]
        if not template["spec"].get("hostNetwork"):
            name = Workload(metadata["namespace"], metadata["name"], controller["kind"])
            labels = template.get("metadata", {}).get("labels", {})
            self.declared[name] = {key: value for key, value in labels.items() if key != JOB_NAME}

    def add_service(self, service: Object) -> None:
        """Takes an object."""
        metadata, spec = service["metadata"], service["spec"]
        ports = spec.get("ports", ())
        self.services.append(
            Service(
                metadata["namespace"],
                metadata["name"],
                spec.get("selector") or {},
                tuple(spec.get("clusterIPs", ())),
                tuple((e.get("protocol", "TCP"), e.get("targetPort", e["port"])) for e in ports),
                is_exposed=spec.get("type") in ("NodePort", "LoadBalancer")
                or "externalIPs" in spec,
                node_ports=tuple(each.get("nodePort", 0) for each in ports),
                ports=tuple(each["port"] for each in ports),
                source_ranges=tuple(map(str.strip, spec.get("loadBalancerSourceRanges", ()))),
                is_local=spec.get("externalTrafficPolicy") == "Local",
                has_dns=metadata["namespace"] == "kube-system"
                and any(e["port"] == 53 for e in ports),
            )
        )

    def add_nodes(self, nodes: Iterable[Object]) -> None:
        """Takes objects."""
        listed = (each for node in nodes for each in node["status"].get("addresses", ()))
        self.node_addresses.update(e["address"] for e in listed if e["type"].endswith("IP"))

    def add_webhooks(self, item: Object) -> None:
        """Takes a configuration of webhooks, an APIService, or a CRD's conversion webhook."""
        hooks = item.get("webhooks") or [item]
        clients = [item.get("spec", {}), *(each.get("clientConfig", {}) for each in hooks)]
        called = filter(None, (each.get("service") for each in clients))
        self.webhooks.update((e["namespace"], e["name"], e.get("port", 443)) for e in called)

    def add_api_server(self, endpoint_slice: Object) -> None:
        """Takes the EndpointSlice `kubernetes`."""
        listed = endpoint_slice.get("endpoints") or ()
        self.api_addresses.update(address for each in listed for address in each["addresses"])
        self.api_ports.update(each["port"] for each in endpoint_slice.get("ports") or ())


def _cached_at(container: Object) -> Iterator[str]:
    words = " ".join((*container.get("command", ()), *container.get("args", ())))
    for text in ",".join(re.findall(r"(?<!\S)--?localip[= ](\S+)", words)).split(","):
        with suppress(ValueError):
            yield str(ipaddress.ip_address(text))


def _port(declared: Object) -> Port:
    return declared.get("protocol", "TCP"), declared["containerPort"]


def _probed(container: Object) -> Iterator[Any]:
    probes = (container.get(f"{kind}Probe") for kind in ("liveness", "readiness", "startup"))
    for handler in filter(None, (*probes, *container.get("lifecycle", {}).values())):
        if isinstance(handler, dict):
            yield from (
                handler[way]["port"] for way in ("httpGet", "tcpSocket", "grpc") if way in handler
            )
