"""Rules that keep a client outside the cluster from passing for a node.

A packet from outside can enter a tunnel only with an address that the other node accepts, and that
leads the answer back. Policies take the overlay address for the node. So a client gets it only
after a DNAT, as from kube-proxy or a host port. The clients of a gateway pod get its address.

The rules are in the forward hook. So they come before each masquerade of the host, such as that of
Docker, and they do not see the packets that IPVS has translated.
"""

from __future__ import annotations

from collections.abc import Iterator

from weave_model.prefix import Family, format_address
from weave_router.core import naming
from weave_router.core.rules.chain import Chain, drop, when
from weave_router.core.rules.expressions import HEADER
from weave_router.core.rules.options import RulesetOptions

# Counts the packets of clients that have only a route to the pods.
COUNTER = "outsiders"
_ELSEWHERE = f"iifgroup != {naming.POD_GROUP} iifgroup != {naming.TUNNEL_GROUP}"
FORWARD = f"{_ELSEWHERE} ct state != established jump from_outside"
_FORGED = "the source is a node, but the packet comes from outside the cluster"
_ROUTED = "an outside client reaches pods of other nodes only by a Service or nonMasqueradeCidrs"


def chains(options: RulesetOptions) -> list[Chain]:
    """The chain that `FORWARD` leads to, and the one behind it."""
    encryption = options.encryption
    from_outside = [
        # The chain `guard` has checked these packets as those of a tunnel.
        *when(encryption.devices, f"iifname {encryption.names} return"),
        *(
            f"{ip} daddr @universe{f} {ip} saddr != @universe{f} goto outsider"
            for f, ip in HEADER.items()
        ),
    ]
    return [Chain("from_outside", from_outside), Chain("outsider", _outsider(options))]


def behind_gateways(options: RulesetOptions) -> Iterator[str]:
    """For `last_nat`: the clients of a gateway pod enter a tunnel with the address of that pod."""
    own = {(link, address.family): address for link, address in options.gateway_addresses}
    for link, f in sorted({(link, network.family) for link, network in options.gateways}):
        ip, address = HEADER[f], own.get((link, f))
        match = f'iifname "{link}" oifname {options.encryption.tunnels} {ip} saddr != @universe{f}'
        if address is None:
            yield drop(f"{match} counter name {COUNTER}", "the gateway has no such address")
        else:
            yield f"{match} snat {ip} to {format_address(f, address.address)} fully-random"


def _outsider(options: RulesetOptions) -> list[str]:
    # On a direct path, a peer sends IPv4 to pods from its own address.
    tunnelled = [Family.IPV6] if options.settings.direct else list(Family)
    return [
        "ct direction reply return",
        # Linux itself refuses a packet with one of the host's addresses only in IPv4.
        drop("meta nfproto ipv6 fib saddr type local counter name spoofed", _FORGED),
        "ct status dnat return",
        *(drop(f"{HEADER[f]} saddr @peers{f} counter name spoofed", _FORGED) for f in tunnelled),
        # No policy takes a plain host for a node. `other_networks` decides who may pass there.
        *when(not options.is_plain_host, *_routed(options)),
    ]


def _routed(options: RulesetOptions) -> Iterator[str]:
    """These sources keep their address: `nonMasqueradeCidrs`, which are untracked, and old pods."""
    refused = drop(f"counter name {COUNTER}", _ROUTED)
    yield "ct state untracked return"
    yield from (f"{HEADER[each.family]} saddr {each} return" for each in options.old.ranges)
    yield f"oifname {options.encryption.tunnels} {refused}"
    # A masquerade of the host would give the packet the node's address on a direct path, too.
    yield from when(options.settings.direct, f"rt ip nexthop @peers4 {refused}")
