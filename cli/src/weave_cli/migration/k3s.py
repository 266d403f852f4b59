"""The flannel inside k3s, which has no DaemonSet: what prevents a move, and its steps. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence

from weave_cli.migration.objects import Cluster, full_name, joined, names
from weave_kubernetes.answers import Object
from weave_kubernetes.k3s import Start, starts
from weave_kubernetes.migration import K3S_FLANNEL, k3s_parts
from weave_kubernetes.survey import prefixes
from weave_model.prefix import Prefix, subtract

FLAGS = "`flannel-backend: none` and `disable-network-policy: true`"
SHORT_WAY = (
    f"Take the short way of docs/k3s.md: set {FLAGS} on the servers, install weave-net without "
    "migration values, and reboot each node, servers first."
)
_PODS, _DATA_DIR = "10.42.0.0/16", "/var/lib/rancher/k3s"
# The first releases that keep their CNI plugins in data/cni. All of 1.32 and later do.
_FIRST_PATCH = {29: 10, 30: 6, 31: 2}
_UNTESTED_FLAGS = (
    *("docker", "container-runtime-endpoint", "rootless", "selinux"),
    *("flannel-conf", "flannel-cni-conf", "flannel-iface", "flannel-external-ip"),
    *("vpn-auth", "vpn-auth-file", "disable-kube-proxy", "disable-network-policy"),
)
_SOME = 5


def runs_flannel(nodes: Sequence[Object]) -> bool:
    """Whether this is k3s, and no server is known to have turned flannel off."""
    return bool(starts(nodes)) and all(each.has_flannel for each in _servers(nodes))


def pod_cidrs(nodes: Sequence[Object]) -> tuple[Prefix, ...]:
    """Those of flannel."""
    given = [value for each in _servers(nodes)[:1] for value in each.values("cluster-cidr")]
    return prefixes(",".join(given) or _PODS)


def untested(nodes: Sequence[Object]) -> Iterator[str]:
    """Each way in which the cluster differs from the layout that the tests move."""
    found, servers = starts(nodes), _servers(nodes)
    if len(servers) != 1:
        yield f"{len(servers)} servers" if servers else "a server without a Node"
    if others := {full_name(node) for node in nodes} - {each.node for each in found}:
        yield f"nodes without k3s ({_listed(others)})"
    if any(":" in str(each) for each in pod_cidrs(nodes)):
        yield "IPv6"
    if aged := list(filter(_lacks_plugin_folder, nodes)):
        yield f"a release before 1.29.10, 1.30.6 or 1.31.2 ({names(aged, _SOME)})"
    settings: dict[str, list[str]] = {}
    for start in found:
        for setting in _untested_settings(start):
            settings.setdefault(setting, []).append(start.node)
    yield from (f"{setting} ({_listed(where)})" for setting, where in settings.items())


def proxy_step(nodes: Sequence[Object], both: Sequence[Prefix], wide: Sequence[Prefix]) -> str:
    """What makes each kube-proxy take `both` ranges for those of pods. Empty: nothing."""
    default = joined(pod_cidrs(nodes))
    narrow = [
        each.node
        for each in starts(nodes)
        if (theirs := prefixes(each.proxy_argument("cluster-cidr", default)))
        and subtract(both, theirs)
    ]
    if not narrow:
        return ""
    return (
        f"add cluster-cidr={joined(wide)} to kube-proxy-arg of k3s, "
        f"and restart k3s, on {_listed(narrow)}"
    )


def restart_step(cluster: Cluster) -> str:
    """What ends flannel and the policy controller on all nodes. Empty: nothing."""
    servers = _servers(cluster.nodes)
    if due := [each.node for each in servers if each.has_flannel or each.has_policies]:
        return (
            f"set {FLAGS} on {_listed(due)}, and restart k3s there. Then restart it on each agent"
        )
    if late := [node for node in cluster.nodes if K3S_FLANNEL in k3s_parts(node)]:
        return f"restart k3s on {names(late, _SOME)}, where it still runs flannel"
    return ""


def _servers(nodes: Sequence[Object]) -> list[Start]:
    return [each for each in starts(nodes) if each.is_server]


def _untested_settings(start: Start) -> Iterator[str]:
    yield from (f"--{flag}" for flag in _UNTESTED_FLAGS if start.is_set(flag))
    for flag, usual in (("flannel-backend", "vxlan"), ("data-dir", _DATA_DIR)):
        if (value := start.value(flag, usual).rstrip("/")) != usual:
            yield f"--{flag}={value}"
    for name, usual in (
        ("proxy-mode", "iptables"),
        ("detect-local-mode", "ClusterCIDR"),
        ("config", ""),
    ):
        if (value := start.proxy_argument(name, usual)) != usual:
            yield f"--kube-proxy-arg={name}={value}"


def _lacks_plugin_folder(node: Object) -> bool:
    version = node.get("status", {}).get("nodeInfo", {}).get("kubeletVersion", "")
    found = re.match(r"v1\.(\d+)\.(\d+)", version)
    return found is not None and int(found[2]) < _FIRST_PATCH.get(int(found[1]), 0)


def _listed(nodes: Iterable[str]) -> str:
    return names(({"metadata": {"name": name}} for name in nodes), _SOME)
