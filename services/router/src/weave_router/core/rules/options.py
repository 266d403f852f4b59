"""What the rules of the table `inet weave` depend on, and what features add to them."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from weave_model.host_ports import Forward
from weave_model.prefix import Prefix
from weave_router.core.old_network import OldNetwork
from weave_router.core.rules.anchors import Anchor
from weave_router.core.rules.chain import Chain
from weave_router.core.rules.wireguard import Encryption
from weave_router.core.settings import Settings


@dataclass(frozen=True, slots=True)
class RulesetOptions:
    """Options that change the rules themselves, not the elements of sets."""

    settings: Settings = field(default_factory=Settings)
    exposed: bool = True
    mark_forwarded: bool = False
    encryption: Encryption = field(default_factory=Encryption)
    old: OldNetwork = field(default_factory=OldNetwork)
    # The link of a pod, and a further network that it may send for.
    gateways: frozenset[tuple[str, Prefix]] = frozenset()
    # The link of a pod, and a subnet that isolates it.
    subnets: frozenset[tuple[str, Prefix]] = frozenset()
    # Devices that lead to other machines. Any other bridge is a network inside this host.
    lan_devices: frozenset[str] = frozenset()
    # The host ports of pods.
    forwards: frozenset[Forward] = frozenset()
    # The host has routes to networks of its own inside the universe.
    shares_universe: bool = False
    # That of the overlay, or of a pod of this node that has a smaller one.
    smallest_mtu: int = 1450
    # conntrack takes up TCP connections whose beginning it has missed, as it does by default.
    is_conntrack_loose: bool = True
    features: tuple[FeatureRules, ...] = ()
    # The hardware address of this node's VXLAN devices.
    tunnel_mac: bytes = bytes(6)
    # The host is no node of Kubernetes.
    is_plain_host: bool = False
    # A policy protects a pod of this node, or has done so since the router started.
    has_policies: bool = False
    # The links of `gateways` with the pod's own addresses.
    gateway_addresses: frozenset[tuple[str, Prefix]] = frozenset()


@dataclass(frozen=True, slots=True)
class Addition:
    """What one feature adds to the table."""

    feature: str
    # Its rules in the chains of others.
    rules: Mapping[Anchor, Sequence[str]] = field(default_factory=dict)
    chains: Sequence[Chain] = ()
    # The declaration of each set, and those of other objects, such as counters.
    sets: Mapping[str, str] = field(default_factory=dict)
    objects: Sequence[str] = ()
    # Chains that may translate the source of a pod instead of the masquerade.
    before_masquerade: Sequence[str] = ()

    def __call__(self, _: RulesetOptions) -> Addition:
        """An addition that is ready serves as `FeatureRules`, too."""
        return self


# Plans are compared, so this is a function of a module and no closure.
FeatureRules = Callable[[RulesetOptions], Addition]
