"""k3s runs flannel and a policy controller inside its own process, and has no DaemonSet.

It writes its arguments to the Node at each start, with those of its configuration files. An agent
takes the settings for flannel and for the policy controller from the server when it starts, so its
own arguments do not show them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise

from weave_kubernetes.objects import full_name, joined, names
from weave_kubernetes.old_networks import flannel
from weave_kubernetes.old_networks.form import OldNetwork, Remains, Settings, Sight
from weave_kubernetes.old_networks.references import is_true
from weave_model.prefix import Prefix, subtract
lazy from weave_kubernetes.answers import Object
lazy from weave_kubernetes.survey import prefixes

# On a Node, from its agent, in a move from k3s: which of these parts it still has, with a comma.
# The first runs. The second runs, or has left its rules.
ANNOTATION = "weave-net.io/k3s"
FLANNEL, POLICIES = "flannel", "policies"
# Its policy controller is that of kube-router, which also runs on its own. So the finish alone
# does not remove these. Some releases put the rule with the comment into the built-in chains.
POLICY_REMAINS = Remains(
    chains=(
        *("KUBE-ROUTER-INPUT", "KUBE-ROUTER-FORWARD", "KUBE-ROUTER-OUTPUT"),
        *("KUBE-POD-FW-", "KUBE-NWPLCY-"),
    ),
    comments=("(KUBE-ROUTER )?rule to explicitly ACCEPT traffic that comply to network policies",),
    ipsets=("KUBE-SRC-", "KUBE-DST-", "inet6:KUBE-SRC-", "inet6:KUBE-DST-"),
)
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
_ARGUMENTS, _VARIABLES = "k3s.io/node-args", "k3s.io/node-env"


@dataclass(frozen=True, slots=True)
class Start:
    """The last start of k3s on one node. `flags` has names without dashes, in their order."""

    node: str
    is_server: bool
    flags: tuple[tuple[str, str], ...]

    def values(self, name: str) -> list[str]:
        """All values of a flag. One without a value has `true`."""
        return [value for flag, value in self.flags if flag == name]

    def value(self, name: str, default: str = "") -> str:
        """The last value counts."""
        return [default, *self.values(name)][-1]

    def is_set(self, name: str) -> bool:
        """Whether a flag has a value, other than false."""
        return is_true(self.value(name))

    def proxy_argument(self, name: str, default: str = "") -> str:
        """What k3s passes on to kube-proxy."""
        given = (each.lstrip("-").partition("=") for each in self.values("kube-proxy-arg"))
        return [default, *(value for key, _, value in given if key == name)][-1]

    @property
    def has_flannel(self) -> bool:
        """Of a server: whether nodes that start now run flannel."""
        return self.value("flannel-backend") != "none"

    @property
    def has_policies(self) -> bool:
        """Of a server: whether nodes that start now run the policy controller."""
        return not self.is_set("disable-network-policy")


def starts(nodes: Iterable[Object]) -> list[Start]:
    """Those of the Nodes that run k3s."""
    return list(filter(None, map(start_of, nodes)))


def start_of(node: Object) -> Start | None:
    """None if the Node has no readable annotation of k3s."""
    annotations = node["metadata"].get("annotations") or {}
    try:
        words = [str(word) for word in json.loads(annotations[_ARGUMENTS])]
        folder = json.loads(annotations.get(_VARIABLES, "{}")).get("K3S_DATA_DIR", "")
    except KeyError, ValueError, TypeError, AttributeError:
        return None
    # Some releases set the variable themselves, to the folder of their programs.
    flags = [("data-dir", str(folder).partition("/data/")[0])] if folder else []
    for word, following in pairwise([*words, "-"]):
        if word.startswith("-"):
            has_value = not following.startswith("-") or word.endswith("-arg")
            name = "data-dir" if word == "-d" else word.lstrip("-")
            flags.append((name, following if has_value else "true"))
    role = next((word for word in words if word in ("server", "agent")), "")
    return Start(node["metadata"]["name"], role == "server", tuple(flags))


def parts(node: Object) -> frozenset[str]:
    """The words of ANNOTATION."""
    text = (node["metadata"].get("annotations") or {}).get(ANNOTATION) or ""
    return frozenset(filter(None, text.split(",")))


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


def restart_step(nodes: Sequence[Object]) -> str:
    """What ends flannel and the policy controller on all nodes. Empty: nothing."""
    servers = _servers(nodes)
    if due := [each.node for each in servers if each.has_flannel or each.has_policies]:
        return (
            f"set {FLAGS} on {_listed(due)}, and restart k3s there. Then restart it on each agent"
        )
    if late := [node for node in nodes if FLANNEL in parts(node)]:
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


def _read(sight: Sight) -> Settings:
    """`untested` names the settings that this leaves out."""
    return Settings(
        ranges=pod_cidrs(sight.nodes),
        enforces_policies=True,
        own_underlay=flannel.own_underlay(sight, {}),
        migration_values={"k3s": True},
    )


NETWORK = OldNetwork(
    name="k3s",
    is_agent=lambda _: False,
    plugin=flannel.NETWORK.plugin,
    read=_read,
    # `untested` needs all Nodes, and nothing else is worth a look while it finds something.
    check=lambda _: (),
    remains=flannel.NETWORK.remains,
)
