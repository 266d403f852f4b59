"""The simulated WireGuard device."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field

from weave_model.prefix import Prefix
from weave_router.core.planner.underlay_search import Place
from weave_router.core.planner.wireguard import Found, Tunnel


@dataclass
class FakeWireguard:
    """Devices with one key each. Tests say which peers answer."""

    # False: the kernel has no WireGuard.
    is_possible: bool = True
    # A process does the work of the kernel.
    is_process: bool = False
    # Why the devices cannot be used. Empty: they can.
    fault: str = ""
    failures: int = 0
    # Single devices that cannot be used.
    broken: set[str] = field(default_factory=set)
    # The peers of each device, by key.
    tunnels: dict[str, dict[bytes, Tunnel]] = field(default_factory=dict)
    # Keys of the peers that answer.
    answering: set[bytes] = field(default_factory=set)
    # Those of them that answer only over TCP, until gossip says that UDP is open.
    behind_tcp: set[bytes] = field(default_factory=set)
    # The devices whose process has seen no packet in VXLAN yet.
    without_headers: set[str] = field(default_factory=set)
    # Peers behind NAT, with the address that their packets come from.
    gateways: dict[bytes, Prefix] = field(default_factory=dict)
    # Where the devices send the packets of these peers.
    places: dict[bytes, Place] = field(default_factory=dict)

    def key(self, name: str) -> bytes:
        """The public key of a device."""
        return name.encode().ljust(32, b"-")

    def arrange(self, name: str, tunnels: Collection[Tunnel] | None) -> Found:
        """See `api.Kernel.arrange_wireguard`."""
        if self.fault or name in self.broken or not self.is_possible:
            self.failures += 1
            raise OSError(self.fault or "the kernel has no WireGuard")
        if tunnels is not None:
            old = self.tunnels.get(name, {})
            listed = (each for each in tunnels if each.secret is not None or each.key in old)
            self.tunnels[name] = {tunnel.key: tunnel for tunnel in listed}
        known = self.tunnels.get(name, {})
        paths = {key: tunnel.tcp for key, tunnel in known.items() if tunnel.tcp is not None}
        self.behind_tcp -= {key for key, path in paths.items() if path.is_udp_open}
        by_tcp = self.behind_tcp & paths.keys()
        unreached = self.behind_tcp & known.keys() - by_tcp
        answered = self.answering & known.keys() - unreached
        return Found(
            self.key(name),
            frozenset(answered),
            self.is_process,
            by_tcp=frozenset(by_tcp),
            unreached=frozenset(unreached),
            sources={k: self.gateways.get(k, known[k].underlay[0]) for k in answered - by_tcp},
            places=dict(self.places),
            without_headers=frozenset(known if name in self.without_headers else ()),
        )
