"""The module of an old network fills in these types."""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from typing import NamedTuple, Self

from weave_kubernetes.objects import addresses
from weave_kubernetes.old_networks.references import Lookup
from weave_model.prefix import Prefix
lazy from weave_kubernetes.answers import Object

# A text names at most so many objects.
SOME = 10
# The router keeps new pods away from these UDP ports of the nodes.
VXLAN_PORTS = (4789, 8472)


class Unreadable(Exception):
    """The settings of an old network have an unknown form."""


class Level(enum.IntEnum):
    """STOP: must change before the install. REVIEW: only the operator can judge it."""

    STOP = 0
    REVIEW = 1
    NOTE = 2


class Finding(NamedTuple):
    """A check says this to the operator. The `commands` are the remedy."""

    level: Level
    text: str
    commands: tuple[str, ...] = ()


def no_lookup(_kind: str, _name: str) -> None:
    """An agent may read no ConfigMap and no Secret of the old network."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Sight:
    """A check sees this of a cluster. An agent sees only its own Node, and no pods."""

    # The DaemonSet of the old network, or one of its pods. k3s has neither.
    agent: Object
    nodes: Sequence[Object]
    pods: Sequence[Object] = ()
    # Those of `OldNetwork.resources`.
    objects: Mapping[str, Sequence[Object]] = field(default_factory=dict)
    lookup: Lookup = no_lookup
    # The new pod CIDRs.
    new_ranges: Sequence[Prefix] = ()
    # The NetworkPolicies.
    policies: Sequence[Object] = ()
    has_ipvs: bool = False

    def beside_internal(self, published: Iterable[Prefix]) -> list[Prefix]:
        """Returns the addresses that are no InternalIP, although Nodes have one of their family."""
        internal = {each for node in self.nodes for each in addresses(node, "InternalIP")}
        families = {each.family for each in internal}
        return [each for each in published if each not in internal and each.family in families]


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The chart values and the general checks follow from these settings of an old network."""

    ranges: tuple[Prefix, ...]
    enforces_policies: bool
    enforces_cluster_policies: bool = False
    encrypts: bool = False
    # Of its pods, for a VXLAN tunnel. 0: it is not set.
    mtu: int = 0
    # Names the setting by which its packets take other addresses than InternalIPs.
    own_underlay: str = ""
    # Names the setting by which it does not masquerade.
    no_masquerade: str = ""
    routes_without_tunnel: bool = False
    # A node may reach the pods of other nodes from an address of the pod CIDR.
    nodes_have_pod_address: bool = True
    carries_multicast: bool = False
    # The settings whose value is not known.
    unread: tuple[str, ...] = ()
    # Chart values that only this network calls for, and those of them below `migration`.
    values: Mapping[str, object] = field(default_factory=dict)
    migration_values: Mapping[str, object] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Remains:
    """An old network has these parts on a node, and the finish removes them."""

    # Patterns for the names of its devices.
    devices: tuple[str, ...] = ()
    # Other programs use these names, too. So only an old address makes such a device its own.
    shared_devices: tuple[str, ...] = ()
    # The kernel never deletes these, so they only go down and lose their addresses.
    kernel_devices: tuple[str, ...] = ()
    # Packets of its pods come from these bridges, or from links whose names begin like these.
    bridges: tuple[str, ...] = ()
    pod_links: tuple[str, ...] = ()
    # All routes of these protocols in the old ranges are its own.
    route_protocols: tuple[int, ...] = ()
    # How the names of its iptables chains begin.
    chains: tuple[str, ...] = ()
    # Patterns for how the comments of its rules in other chains begin.
    comments: tuple[str, ...] = ()
    # Whole tables of nftables.
    tables: tuple[str, ...] = ()
    # How the names of its ipsets begin.
    ipsets: tuple[str, ...] = ()
    # Patterns in the CNI folders. Its conflist is known by `OldNetwork.plugin`.
    executables: tuple[str, ...] = ()
    conf_files: tuple[str, ...] = ()
    # Files in /var/lib/weave.
    state_files: tuple[str, ...] = ()
    # Folders below /run and /var/lib/cni.
    folders: tuple[str, ...] = ()

    @classmethod
    def of_all(cls, several: Iterable[Remains]) -> Self:
        """Joins the parts of several networks."""
        parts = list(several)
        return cls(
            **{
                each.name: tuple(dict.fromkeys(v for one in parts for v in getattr(one, each.name)))
                for each in fields(cls)
            }
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class OldNetwork:
    """A cluster can migrate from this network. Its functions raise Unreadable."""

    name: str
    # Tells whether a DaemonSet or a pod runs its agent.
    is_agent: Callable[[Object], bool]
    # The first plugin of its conflist.
    plugin: str
    read: Callable[[Sight], Settings]
    # The waiting agent asks this, too, and does not begin while a finding is a STOP.
    check: Callable[[Sight], Iterable[Finding]]
    remains: Remains
    # `read` and `check` need these objects. Each is `plural.version.group`, as for kubectl.
    resources: tuple[str, ...] = ()
    # What the operator does when all pods have moved.
    removal: str = "delete the old manifest"
    # Its agent sets the condition NetworkUnavailable with this reason when it stops.
    down_reason: str = ""
