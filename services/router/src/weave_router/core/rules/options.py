"""What the rules of the table `inet weave` depend on."""

from __future__ import annotations

from dataclasses import dataclass, field

from weave_model.host_ports import Forward
from weave_model.prefix import Prefix
from weave_router.core.rules.addition import Addition
from weave_router.core.rules.wireguard import Encryption
from weave_router.core.settings import Settings
from weave_router.features.migration.core.rules import OldNetwork


@dataclass(frozen=True, slots=True)
class RulesetOptions:
    """Options that change the rules themselves, not the elements of sets."""

    settings: Settings = field(default_factory=Settings)
    exposed: bool = True
    mark_forwarded: bool = False
    encryption: Encryption = field(default_factory=Encryption)
    fast_path: bool = False
    multicast: bool = False
    old: OldNetwork = field(default_factory=OldNetwork)
    # The link of a pod, and a further network that it may send for.
    gateways: frozenset[tuple[str, Prefix]] = frozenset()
    # The link of a pod, and a subnet that isolates it.
    subnets: frozenset[tuple[str, Prefix]] = frozenset()
    # Devices that lead to other machines. Any other bridge is a network inside this host.
    lan_devices: frozenset[str] = frozenset()
    egress: Addition = field(default_factory=Addition)
    # The host ports of pods.
    forwards: frozenset[Forward] = frozenset()
    # The host has routes to networks of its own inside the universe.
    shares_universe: bool = False
