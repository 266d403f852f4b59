"""Reads the network settings of a cluster. Each installer keeps them in another place."""

from __future__ import annotations

import ipaddress
import json
import logging
import re
from collections.abc import Awaitable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, TypeVar

from weave_kubernetes.api import ApiClient, ApiRefused, Object, with_query
from weave_model.prefix import Prefix
from weave_runtime.observability.logs import once_per

T = TypeVar("T")

log = logging.getLogger(__name__)
log.addFilter(once_per(3600))

NODES = "/api/v1/nodes"
# The reason in the condition NetworkUnavailable=False. Weave Net writes the same.
WORKS = "WeaveIsUp"
# So only this message shows that weave-net has reported.
SERVED_MESSAGE = "weave-net serves this node"
SYSTEM = "/api/v1/namespaces/kube-system"
# The label of the Nodes of the control plane.
SERVERS = "node-role.kubernetes.io/control-plane"
SERVER_NODES = with_query(NODES, {"labelSelector": SERVERS})
SERVICE_CIDRS = "/apis/networking.k8s.io/v1/servicecidrs"
# The agents may list Services, but not get one.
_API_SERVICE = with_query(
    "/api/v1/namespaces/default/services", {"fieldSelector": "metadata.name=kubernetes"}
)
_FORBIDDEN, _NOT_FOUND = 403, 404
# Servers have the same settings, so a few of them are enough.
_FEW = 5
# Each node reads these lists, so the cost must not grow with the cluster.
_MANY = 500
# The defaults of k3s and RKE2.
_RANCHER_PODS, _RANCHER_SERVICES = "10.42.0.0/16", "10.43.0.0/16"
# The default of MicroK8s, whose real setting is only in files of the hosts.
_MICROK8S_PODS = "10.1.0.0/16"


@dataclass(slots=True)
class Survey:
    """The settings that were found. Each may be empty."""

    pod_cidrs: tuple[Prefix, ...] = ()
    # `spec.podCIDRs` and addresses of the Nodes that were read.
    slices: set[Prefix] = field(default_factory=set)
    node_addresses: set[Prefix] = field(default_factory=set)
    service_cidrs: tuple[Prefix, ...] = ()
    service_addresses: set[Prefix] = field(default_factory=set)
    # kube-proxy's clusterCIDR. None: its settings are not visible.
    proxy_cidrs: tuple[Prefix, ...] | None = None
    detect_local_mode: str = ""
    # For the mode InterfaceNamePrefix.
    interface_prefix: str = ""
    masquerades_all: bool = False
    # A Node says that weave-net works there, or once did.
    has_run: bool = False
    # How many Nodes were read.
    nodes: int = 0
    # The ports behind the Service `kubernetes`.
    api_ports: tuple[int, ...] = ()

    def add_node(self, item: Object) -> None:
        """Takes a Node. k3s and RKE2 keep the arguments of a server in an annotation."""
        self.slices.update(prefixes(_at(item, "spec", "podCIDRs") or _at(item, "spec", "podCIDR")))
        addresses = _at(item, "status", "addresses") or ()
        self.node_addresses.update(prefixes([_at(each, "address") for each in addresses]))
        self.nodes += 1
        self.has_run |= is_served(item)
        if _at(item, "metadata", "labels", "microk8s.io/cluster") and not self.slices:
            self.pod_cidrs = self.pod_cidrs or prefixes(_MICROK8S_PODS)
        for name in ("k3s.io/node-args", "rke2.io/node-args"):
            with suppress(ValueError, TypeError):
                words = json.loads(_at(item, "metadata", "annotations", name))
                self._add_proxy_options(words)
                if "server" in words:
                    self._add(
                        _flag(words, "cluster-cidr") or _RANCHER_PODS,
                        _flag(words, "service-cidr") or _RANCHER_SERVICES,
                    )

    def add_program(self, pod: Object) -> None:
        """Takes a pod of the controller manager or of kube-proxy."""
        for container in _at(pod, "spec", "containers") or ():
            words = [*(container.get("command") or ()), *(container.get("args") or ())]
            self._add(_flag(words, "cluster-cidr"), _flag(words, "service-cluster-ip-range"))
            if container.get("name") == "kube-proxy" and not _flag(words, "config"):
                self.proxy_cidrs = prefixes(_flag(words, "cluster-cidr"))
                self._add_proxy_options(words)

    def add_proxy(self, configmap: Object) -> None:
        """Takes the ConfigMap kube-proxy."""
        if settings := _yaml(_at(configmap, "data", "config.conf")):
            self.proxy_cidrs = prefixes(settings.get("clusterCIDR"))
            self.detect_local_mode = str(settings.get("detectLocalMode") or "")
            self.interface_prefix = str(_at(settings, "detectLocal", "interfaceNamePrefix") or "")
            section = "nftables" if settings.get("mode") == "nftables" else "iptables"
            self.masquerades_all |= _at(settings, section, "masqueradeAll") is True
            self._add(settings.get("clusterCIDR"), "")

    def add_kubeadm(self, configmap: Object) -> None:
        """Takes the ConfigMap kubeadm-config."""
        found = _yaml(_at(configmap, "data", "ClusterConfiguration")).get("networking")
        self._add(_at(found, "podSubnet"), _at(found, "serviceSubnet"))

    def _add_proxy_options(self, words: Sequence[str]) -> None:
        """Takes the arguments of kube-proxy, or of k3s, which passes them on without dashes."""
        self.masquerades_all |= _is_set(words, "masquerade-all")
        if mode := _flag(words, "detect-local-mode", start=r"\b"):
            self.detect_local_mode = mode
            self.interface_prefix = _flag(words, "pod-interface-name-prefix", start=r"\b")

    def _add(self, pods: object, services: object) -> None:
        """For each family the first source counts."""
        by_family = {each.family: each for each in (*prefixes(pods), *self.pod_cidrs)}
        self.pod_cidrs = tuple(sorted(by_family.values()))
        self.service_cidrs = self.service_cidrs or prefixes(services)


async def read_survey(api: ApiClient, node: str, ranges: Iterable[Prefix] = ()) -> Survey:
    """Reads all Nodes only while no `ranges` are chosen. Raises ApiAway and ApiRefused."""
    survey = Survey()
    # Later surveys are repeated, so an old answer does not last.
    may_be_stale = bool(ranges)
    for item in await _some(api, SERVICE_CIDRS, _MANY):
        survey.service_cidrs += prefixes(_at(item, "spec", "cidrs"))
    survey.add_proxy(await _get(api, f"{SYSTEM}/configmaps/kube-proxy"))
    for label in ("component", "k8s-app"):
        selector = f"{label} in (kube-controller-manager,kube-proxy)"
        path = with_query(f"{SYSTEM}/pods", {"labelSelector": selector})
        for pod in await _some(api, path, _FEW, may_be_stale=may_be_stale):
            survey.add_program(pod)
    survey.add_kubeadm(await _get(api, f"{SYSTEM}/configmaps/kubeadm-config"))
    if ranges:
        servers = await _some(api, SERVER_NODES, _FEW, may_be_stale=True)
        for item in filter(None, (*servers, await _get(api, f"{NODES}/{node}"))):
            survey.add_node(item)
    else:
        # A list that begins again shows some Nodes twice.
        survey.nodes = len((await api.list_as(NODES, survey.add_node))[0])
    for item in await _some(api, _API_SERVICE, 1, may_be_stale=may_be_stale):
        ports = (_at(each, "targetPort") for each in _at(item, "spec", "ports") or ())
        survey.api_ports = tuple(port for port in ports if isinstance(port, int))
    cidrs = survey.service_cidrs
    if not cidrs or any(cidr.contains(each) for cidr in cidrs for each in ranges):
        for item in await _some(api, "/api/v1/services", _MANY):
            given = _at(item, "spec", "clusterIPs") or _at(item, "spec", "clusterIP")
            survey.service_addresses.update(prefixes(given))
    return survey


async def read_pods(api: ApiClient, node: str) -> dict[str, tuple[Prefix, ...]]:
    """The addresses of the running pods of a node, without those on the host's network."""

    def entry(pod: Object) -> tuple[str, tuple[Prefix, ...]] | None:
        if _at(pod, "status", "phase") != "Running" or _at(pod, "spec", "hostNetwork"):
            return None
        return f"{_at(pod, 'metadata', 'namespace')}/{pod['metadata']['name']}", addresses_of(pod)

    entries, _ = await _optional(api.list_as(pods_on(node), entry, may_be_stale=True), ([], ""))
    return dict(filter(None, entries))


def pods_on(node: str) -> str:
    """The path of the list of a node's pods."""
    return with_query("/api/v1/pods", {"fieldSelector": f"spec.nodeName={node}"})


async def read_agent_ranges(api: ApiClient, namespace: str, name: str) -> tuple[Prefix, ...]:
    """IPALLOC_RANGE of a pod of weave-net that a rollout has not replaced yet."""
    path = f"/api/v1/namespaces/{namespace}/pods"
    for pod in await _some(api, with_query(path, {"labelSelector": f"name={name}"}), 50):
        # A pod that ends may be left from an uninstall.
        if not _at(pod, "metadata", "deletionTimestamp"):
            for container in _at(pod, "spec", "containers") or ():
                for variable in container.get("env") or ():
                    if variable.get("name") == "IPALLOC_RANGE":
                        return prefixes(variable.get("value"))
    return ()


def served_since(node: Object) -> str:
    """Returns the time since which our agents have served a Node without an uninstall. Empty if
    the report is not ours."""
    report = condition(node, "NetworkUnavailable")
    is_ours = (report.get("reason"), report.get("message")) == (WORKS, SERVED_MESSAGE)
    return str(report.get("lastTransitionTime") or "") if is_ours else ""


def is_served(node: Object) -> bool:
    """Whether a Node says that weave-net works there, or once did."""
    return any(_at(each, "reason") == WORKS for each in _at(node, "status", "conditions") or ())


def condition(item: Object, kind: str) -> Object:
    """A condition of a Node or a pod. Empty if it has none of this type."""
    conditions = _at(item, "status", "conditions") or ()
    return next((each for each in conditions if _at(each, "type") == kind), {})


def has_running_sandbox(pod: Object) -> bool:
    """Whether a pod has an interface of a pod network now.

    After a reboot a pod keeps its phase and its address for a while, but no container runs.
    """
    if _at(pod, "spec", "hostNetwork") or _at(pod, "status", "phase") != "Running":
        return False
    states = _at(pod, "status", "containerStatuses") or ()
    is_running = any("running" in (each.get("state") or {}) for each in states)
    return is_running or condition(pod, "PodReadyToStartContainers").get("status") == "True"


def addresses_of(pod: Object) -> tuple[Prefix, ...]:
    """The addresses in the status of a pod."""
    return prefixes([_at(each, "ip") for each in _at(pod, "status", "podIPs") or ()])


def prefixes(value: object) -> tuple[Prefix, ...]:
    """Reads a list, or a text with commas. Like Kubernetes it ignores host bits."""
    found = set()
    for text in value if isinstance(value, list | tuple) else str(value).split(","):
        with suppress(ValueError):
            found.add(Prefix.parse(str(ipaddress.ip_network(str(text).strip(), strict=False))))
    return tuple(sorted(found))


async def _some(
    api: ApiClient, path: str, at_most: int, *, may_be_stale: bool = False
) -> list[Object]:
    found, _ = await _optional(api.list(path, at_most=at_most, may_be_stale=may_be_stale), ([], ""))
    return found


async def _get(api: ApiClient, path: str) -> Object:
    return await _optional(api.request("GET", path), {})


async def _optional(read: Awaitable[T], nothing: T) -> T:
    """Returns `nothing` if the cluster lacks the object, or does not show it."""
    try:
        return await read
    except ApiRefused as error:
        if error.status == _FORBIDDEN:
            log.warning("cannot read a network setting of the cluster: %s", error)
        elif error.status != _NOT_FOUND:
            raise
        return nothing


def _at(value: Any, *keys: str) -> Any:
    for key in keys:
        value = value.get(key) if isinstance(value, dict) else None
    return value


def _flag(words: Iterable[str], name: str, start: str = "--") -> str:
    return ",".join(re.findall(rf"{start}{name}[= ]\"?([^\s\"]+)", " ".join(words)))


def _is_set(words: Iterable[str], name: str) -> bool:
    return re.search(rf"\b{name}(=true)?(\s|$)", " ".join(words)) is not None


def _yaml(text: str | None) -> dict[str, Any]:
    if not text:
        return {}
    # It takes memory, and only clusters of kubeadm need it.
    import yaml

    try:
        found = yaml.safe_load(text)
    except yaml.YAMLError, ValueError:
        return {}
    return found if isinstance(found, dict) else {}
