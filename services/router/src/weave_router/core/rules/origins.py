"""The chain `guard` and those behind it: each packet must come from a device that fits its source.

The chain begins with a test that decides about nearly all packets.
"""

from __future__ import annotations

from collections.abc import Iterable

from weave_model.prefix import Family, Prefix
from weave_router.core import naming
from weave_router.core.rules import spare_port, unmasqueraded
from weave_router.core.rules.anchors import Anchor
from weave_router.core.rules.chain import Chain, drop, reject, when
from weave_router.core.rules.closed_ports import TUNNEL_PORT
from weave_router.core.rules.expressions import HEADER, PROBES, TO_EARLY_POD, WHOLE, hook
from weave_router.core.rules.options import RulesetOptions
from weave_router.core.rules.wireguard import Encryption, datagrams, from_spare_port

# Before the kernel reassembles fragments (-400), which it does for each packet that it tracks
# (-200).
_BEFORE_REASSEMBLY = -450


def chains(options: RulesetOptions) -> list[Chain]:
    """One chain for each kind of device, and the one that leads there."""
    return [
        Chain("from_pod", _from_pod(options)),
        Chain("transit", _transit(options.encryption)),
        Chain("from_tunnel", _from_tunnel(options)),
        Chain("from_elsewhere", _from_elsewhere()),
        Chain("guard", _guard(options), hook("filter", "prerouting", _BEFORE_REASSEMBLY)),
    ]


def _guard(options: RulesetOptions) -> list[str]:
    encryption = options.encryption
    return [
        Anchor.GUARD_FIRST,
        f"iifgroup {naming.POD_GROUP} goto from_pod",
        f"iifgroup {naming.TUNNEL_GROUP} goto from_tunnel",
        Anchor.GUARD_OTHER_DEVICES,
        *when(encryption.devices, f"iifname {encryption.names} goto from_wireguard"),
        spare_port.to_trial(),
        *datagrams(encryption, "saddr != @universe"),
        # A fragment has no port. A tracked and an untracked fragment could never be reassembled.
        *(
            f"udp dport {TUNNEL_PORT} {WHOLE[f]} {HEADER[f]} saddr @{stem}{f} {verdict}"
            for stem, verdict in encryption.verdicts.items()
            for f in Family
        ),
        spare_port.to_spare_port(),
        *when(encryption.devices, *from_spare_port()),
        *(f"{HEADER[f]} saddr @universe{f} goto from_elsewhere" for f in Family),
        *unmasqueraded.entering(options.settings.non_masquerade_cidrs),
    ]


def _from_pod(options: RulesetOptions) -> list[str]:
    """Only packets with a binding pass."""
    bound = {f: f"iifname . ether saddr . {HEADER[f]} saddr @bindings{f}" for f in Family}
    return [
        Anchor.FROM_POD_FIRST,
        *(f"{WHOLE[f]} {bound[f]} accept" for f in Family),
        *(f"{bound[f]} goto fragments" for f in Family),
        # Every IPv6 stack sends these on its link from time to time. They are not spoofed.
        drop("ip6 saddr { ::, fe80::/10 }", "link-local packets of pods are not needed"),
        *_from_gateways(options.gateways),
        drop("counter name spoofed", "a pod may send only from its own addresses"),
    ]


def _from_gateways(gateways: Iterable[tuple[str, Prefix]]) -> list[str]:
    """Rules for links with further networks. None may send as a pod or a node."""
    rules = []
    for link, network in gateways:
        source, f = f"{HEADER[network.family]} saddr", network.family
        foreign = f"{source} != @universe{f} {source} != @peers{f} fib saddr type != local"
        rules.append(f'iifname "{link}" {source} {network} {foreign} goto fragments')
    return sorted(rules)


def _from_tunnel(options: RulesetOptions) -> list[str]:
    """Only packets from blocks of other peers to pods pass."""
    return [
        Anchor.FROM_TUNNEL_FIRST,
        *unmasqueraded.arriving(options.settings.non_masquerade_cidrs),
        # The rules below accept these packets, too. Nearly all packets are for pods of this node.
        *(
            f"{WHOLE[f]} {HEADER[f]} saddr @remote{f} {HEADER[f]} daddr @local{f} accept"
            for f in Family
        ),
        f"{PROBES} ip6 saddr @ends6 accept",
        Anchor.FROM_TUNNEL_BEFORE_DROPS,
        *(
            drop(
                f"{HEADER[f]} saddr != @remote{f}",
                "a packet from the tunnel needs a source in a block of another node",
            )
            for f in Family
        ),
        *(f"{HEADER[f]} daddr @remote{f} goto transit" for f in Family),
        *(drop(f"{HEADER[f]} daddr != @local{f}", "a tunnel leads only to pods") for f in Family),
        "goto fragments",
    ]


def _transit(encryption: Encryption) -> list[str]:
    """Packets that go on to another peer are not tracked, or `ct state invalid drop` of kube-proxy
    would break TCP on asymmetric relay paths. They are not relayed a second time."""
    twice = "a packet is not relayed a second time"
    return [
        # Untracked packets do not reach `new_from`.
        drop(f"iifname != {encryption.tunnels}", "only packets from a tunnel are relayed"),
        *(f"{TO_EARLY_POD[f]} goto fragments" for f in Family),
        reject("ip daddr @relayed4", "icmp host-unreachable", twice),
        reject("ip6 daddr @relayed6", "icmpv6 addr-unreachable", twice),
        "notrack",
    ]


def _from_elsewhere() -> list[str]:
    """Packets with a pod's address as source that come from neither a pod nor a tunnel."""
    return [
        Anchor.FROM_ELSEWHERE_FIRST,
        *(f"{WHOLE[f]} {HEADER[f]} saddr @direct{f} accept" for f in Family),
        *(f"{HEADER[f]} saddr @direct{f} goto fragments" for f in Family),
        # The host's own packets, and networks of the host inside the range.
        "fib saddr . iif oif exists accept",
        drop(
            "counter name spoofed",
            "the source is in the pod CIDR, but the packet comes from no pod or tunnel",
        ),
    ]
