"""Calico and Canal both run Felix, and both connect pods with Calico's CNI plugin.

Felix clears its bits of the packet mark on every packet, and by default it has some of ours. So a
move first *pins* it to other bits. A variable of its container wins over a FelixConfiguration, but
Calico's operator allows no variables.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from weave_kubernetes import foreign_policies
from weave_kubernetes.objects import containers, full_name, names
from weave_kubernetes.old_networks.form import SOME, Finding, Level, Remains, Sight, no_lookup
from weave_kubernetes.old_networks.references import Started, is_true, started
lazy from weave_kubernetes.answers import Object

# Felix ends each of its rules with this comment.
RULE_COMMENT = r"cali:[\w-]{16}"
# Calico's agent sets NetworkUnavailable with this reason when it stops.
DOWN_REASON = "CalicoIsDown"
# The manifest contains the CRD, and so its removal would delete all ClusterNetworkPolicies.
REMOVAL = "remove Calico as docs/calico.md says, which keeps the CRD of ClusterNetworkPolicy"
REPLACE = "or replace Calico with an outage, as docs/install.md says"
UNTESTED = "No move from this layout is tested: replace it with an outage, as docs/install.md says"
REMAINS = Remains(
    pod_links=("cali",),
    chains=("cali-",),
    comments=(RULE_COMMENT,),
    tables=("calico", "calico-arp"),
    ipsets=("cali4", "cali6"),
    executables=("calico", "calico-ipam"),
    # It holds a token.
    conf_files=("calico-kubeconfig",),
)

GROUP = "v1.crd.projectcalico.org"
_CONFIGURATIONS, _VERSION = f"felixconfigurations.{GROUP}", f"clusterinformations.{GROUP}"
_HOST_ENDPOINTS = f"hostendpoints.{GROUP}"
_POLICIES = (f"globalnetworkpolicies.{GROUP}", f"networkpolicies.{GROUP}")
# Calico 3.29 to 3.31 enforce these.
_ADMIN_POLICIES = tuple(
    f"{each}networkpolicies.v1alpha1.policy.networking.k8s.io"
    for each in ("admin", "baselineadmin")
)
RESOURCES = (_CONFIGURATIONS, _VERSION, _HOST_ENDPOINTS, *_POLICIES, *_ADMIN_POLICIES)

_CONTAINER = "calico-node"
_OPERATOR_NAMESPACE = "calico-system"
OUR_MARKS, _DEFAULT_MASK = 0xFFF00000, 0xFFFF0000
# Felix needs six bits, and a seventh for some logs. kube-proxy, portmap and wg-quick use none of
# the three low ones.
MASK = 0xF1500
_FIRST_WITH_NFTABLES, _FIRST_WITH_CLUSTER_POLICIES = (3, 29), (3, 32)
_DECISIVE = re.compile(
    "(?i)FELIX_(bpfEnabled|wireguardEnabled.*|interfacePrefix|vxlanPort|defaultEndpointToHostAction)"
)
_FIXED = re.compile(r"cni\.projectcalico\.org/(ipAddrs|ipAddrsNoIpam|floatingIPs|hwAddr)$")
_EXTRAS = re.compile(r"cni\.projectcalico\.org/allowedSourcePrefixes|qos\.projectcalico\.org/")


def container(item: Object) -> Object:
    """Returns the container with Felix of a pod or a DaemonSet. Empty: it has none.

    All installers give it this name. Its image may be called just `node`.
    """
    return next((each for each in containers(item) if each.get("name") == _CONTAINER), {})


def variables(sight: Sight) -> Started:
    """Returns what that container gets."""
    return started(container(sight.agent), sight.lookup)


def as_agent(sight: Sight) -> Sight:
    """An agent may read no ConfigMap, and the command must agree with it on the pins."""
    return replace(sight, lookup=no_lookup)


def values(sight: Sight, name: str, default: str = "") -> list[str]:
    """Returns each value that a setting has on some node. Empty: it cannot be read."""
    given, variable = variables(sight), f"FELIX_{name.upper()}"
    if variable in map(str.upper, given.unread):
        return []
    if found := [v for each, v in given.variables.items() if each.upper() == variable and v]:
        return found[-1:]
    return list(({"default": default} | _configured(sight, name)).values())


def enforces_cluster_policies(sight: Sight) -> bool:
    """Tells whether this release knows ClusterNetworkPolicy."""
    return not _is_before(sight, _FIRST_WITH_CLUSTER_POLICIES)


def why_unreadable(sight: Sight) -> str:
    """Empty if the objects of `RESOURCES` show Calico's settings and policies."""
    is_etcd = variables(sight).variables.get("DATASTORE_TYPE", "").startswith("etcd")
    if sight.objects[_CONFIGURATIONS] and not is_etcd:
        return ""
    return (
        "Calico keeps its settings and policies outside of the API group crd.projectcalico.org, "
        f"such as in etcd, so they cannot be checked. Move them there, {REPLACE}."
    )


def obstacles(sight: Sight) -> Iterator[str]:
    """Names all that a move cannot carry over, each with its remedy."""
    if hidden := sorted(filter(_DECISIVE.fullmatch, variables(as_agent(sight)).unread)):
        yield f"An agent cannot read {', '.join(hidden)} of Calico. Set the value in its DaemonSet."
    yield from _other_data_paths(sight)
    if found := sight.objects[_HOST_ENDPOINTS]:
        yield (
            f"Calico protects nodes with the host endpoints {names(found, SOME)}, and weave-net "
            "has none. Move their rules to a firewall of the hosts, and delete them."
        )
    own = [each for kind in _POLICIES for each in sight.objects[kind]]
    admin = [each for kind in _ADMIN_POLICIES for each in sight.objects[kind]]
    if found := [*filter(foreign_policies.counts, own), *admin]:
        yield (
            f"weave-net does not enforce these policies: {names(found, SOME)}. What they deny "
            "would open, and what only they allow would stop. Write them again as NetworkPolicy "
            "or ClusterNetworkPolicy, and delete them."
        )
    if {each.lower() for each in values(sight, "defaultEndpointToHostAction", "drop")} & {"drop"}:
        yield (
            "Calico keeps pods away from their own node, and weave-net does not. Deny that with "
            "egress policies, and set Felix's defaultEndpointToHostAction to Accept."
        )
    if found := _annotated(sight.pods, _FIXED):
        yield (
            f"New pods cannot keep the fixed addresses of {names(found, SOME)}. Give their "
            "clients a Service, and remove the annotation of Calico that sets the address."
        )
    if found := _annotated(sight.pods, _EXTRAS):
        yield (
            f"New pods would lose the limits or the further source addresses that Calico gives to "
            f"{names(found, SOME)}. Remove those annotations. weave-net has bandwidth limits."
        )


def pins(
    sight: Sight, harms: Sequence[str] = (), others: Mapping[str, str] = {}, patch: str = ""
) -> Iterator[Finding]:
    """Gives the commands that keep Calico and weave-net apart, unless they have run.

    The caller adds its own `harms`. It prevents them with the variables `others`, or under the
    operator with the command `patch`.
    """
    if any(_other_data_paths(sight)):
        # Each of them needs more bits, and Felix would not start.
        return
    masks = [name for name in _mask_names(sight) if not _is_apart(sight, name)]
    if masks:
        harms = [
            *harms,
            "Felix would clear the packet marks of weave-net, so new pods lose traffic",
        ]
    if not harms:
        return
    metadata = sight.agent["metadata"]
    if is_of_operator(sight):
        commands = (*filter(None, [patch]), *_mask_patches(sight, masks))
    else:
        wanted = {**others, **{f"FELIX_{name.upper()}": f"{MASK:#x}" for name in masks}}
        words = " ".join(shlex.quote(f"{name}={value}") for name, value in wanted.items())
        commands = (f"{_of_daemonset(metadata, 'set env')} -c {_CONTAINER} {words}",)
    text = f"{'. '.join(harms)}. To prevent that, run these commands before the install."
    yield Finding(Level.STOP, text, (*commands, _of_daemonset(metadata, "rollout status")))


def is_of_operator(sight: Sight) -> bool:
    """Tells whether Calico's operator owns the DaemonSet."""
    return bool(sight.agent["metadata"]["namespace"] == _OPERATOR_NAMESPACE)


def _other_data_paths(sight: Sight) -> Iterator[str]:
    if any(map(is_true, values(sight, "bpfEnabled"))):
        yield (
            "Calico uses its eBPF mode, in which packets pass none of our rules. Turn it off and "
            f"start kube-proxy again, {REPLACE}."
        )
    if any(map(is_true, values(sight, "wireguardEnabled") + values(sight, "wireguardEnabledV6"))):
        yield (
            "Calico encrypts with WireGuard, which carries no packets of new pods. Turn it off "
            f"if pods may talk unencrypted during the move, {REPLACE}."
        )
    if sight.has_ipvs:
        yield (
            "kube-proxy uses IPVS, for which Felix needs the packet marks of weave-net. "
            f"Give kube-proxy the mode iptables or nftables, {REPLACE}."
        )
    if set(values(sight, "interfacePrefix", "cali")) - {"cali"}:
        yield f"Felix has an interfacePrefix other than cali. Remove that setting, {REPLACE}."


def _configured(sight: Sight, name: str) -> dict[str, str]:
    """The values by the names of the FelixConfigurations."""
    specs = {full_name(each): each.get("spec") or {} for each in sight.objects[_CONFIGURATIONS]}
    return {place: str(spec[name]) for place, spec in specs.items() if name in spec}


def _mask_names(sight: Sight) -> list[str]:
    """Felix chooses between iptables and nftables at each start."""
    newer = [] if _is_before(sight, _FIRST_WITH_NFTABLES) else ["nftablesMarkMask"]
    return ["iptablesMarkMask", *newer]


def _is_apart(sight: Sight, name: str) -> bool:
    masks = values(as_agent(sight), name, str(_DEFAULT_MASK))
    try:
        return bool(masks) and not any(int(each, 0) & OUR_MARKS for each in masks)
    except ValueError:
        return False


def _mask_patches(sight: Sight, masks: Sequence[str]) -> Iterator[str]:
    patch = json.dumps({"spec": dict.fromkeys(masks, MASK)}, separators=(",", ":"))
    places = ["default", *(place for name in masks for place in _configured(sight, name))]
    for place in dict.fromkeys(places if masks else ()):
        yield f"kubectl patch {_CONFIGURATIONS} {place} --type=merge -p '{patch}'"


def _of_daemonset(metadata: Object, verb: str) -> str:
    owners = [each for each in metadata.get("ownerReferences", ()) if each["kind"] == "DaemonSet"]
    return f"kubectl -n {metadata['namespace']} {verb} daemonset/{[*owners, metadata][0]['name']}"


def _is_before(sight: Sight, release: tuple[int, int]) -> bool:
    texts = (each.get("spec", {}).get("calicoVersion", "") for each in sight.objects[_VERSION])
    found = re.search(r"(\d+)\.(\d+)", "".join(texts))
    return found is not None and (int(found[1]), int(found[2])) < release


def _annotated(pods: Sequence[Object], key: re.Pattern[str]) -> list[Object]:
    return [pod for pod in pods if any(map(key.match, pod["metadata"].get("annotations") or ()))]
