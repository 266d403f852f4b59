"""Keeps containers apart from the LAN and from the other bridges of their host.

Others open connections to containers only through published ports, and so do containers to other
bridges. Any DNAT counts as a published port. The rules name no bridge that is closed, so they also
hold for one that is made while the router is down.

The host where a packet enters decides, because the next one sees only that host's address. Packets
of the host itself are not forwarded. Copies of multicast are made only for packets of containers.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from weave_model.prefix import Family, coalesce
from weave_router.core import naming
from weave_router.core.rules.chain import Chain, drop, when
from weave_router.core.rules.expressions import HEADER, hook
from weave_router.core.rules.options import RulesetOptions

_OURS = f"{{ {naming.POD_GROUP}, {naming.TUNNEL_GROUP} }}"
_INWARD = "other networks reach a container only through a published port"
_OUTWARD = "a container reaches another bridge of its host only through a published port"


def chains(options: RulesetOptions) -> Iterator[Chain]:
    """The chains for all containers, or only for those of isolated subnets. Otherwise none."""
    if options.settings.published_only:
        rules = _of_all(options)
    elif options.subnets:
        rules = _of_links(options, _names(link for link, _ in options.subnets))
    else:
        return
    yield Chain("other_networks", rules, hook("filter", "forward", -280))
    yield Chain("from_network", _from_network(options))
    yield Chain("to_bridge", [*_permitted(options, "daddr"), drop("", _OUTWARD)])


def _of_all(options: RulesetOptions) -> list[str]:
    encryption = options.encryption
    # sleeve gives packets of containers to the kernel without VXLAN.
    has_sleeve = encryption.is_process and encryption.devices
    return [
        f"iifgroup {_OURS} {_bridge('oif', options)} goto to_bridge",
        f"iifgroup {_OURS} accept",
        *when(has_sleeve, f"iifname {encryption.names} accept"),
        f"oifgroup {_OURS} goto from_network",
        *when(has_sleeve, f"oifname {encryption.names} goto from_network"),
        *when(options.settings.direct, "ip daddr @remote4 goto from_network"),
    ]


def _of_links(options: RulesetOptions, links: str) -> list[str]:
    """`subnets` decides about packets from the pod network."""
    return [
        f"iifname {links} {_bridge('oif', options)} goto to_bridge",
        *(f"oifname {links} {HEADER[f]} saddr != @universe{f} goto from_network" for f in Family),
    ]


def _from_network(options: RulesetOptions) -> list[str]:
    return [
        *_permitted(options, "saddr"),
        *when(
            options.settings.direct,
            # A container there could use the address of a peer.
            drop(_bridge("iif", options), _INWARD),
            "ip saddr @direct4 accept",
            "ip saddr @peers4 accept",
        ),
        drop("", _INWARD),
    ]


def _permitted(options: RulesetOptions, end: str) -> list[str]:
    """A known connection is not enough: it may have begun while these rules were missing."""
    listed = coalesce((*options.settings.non_masquerade_cidrs, *options.old.ranges))
    networks = {f: ", ".join(str(each) for each in listed if each.family is f) for f in Family}
    return [
        "ct direction reply accept",
        "ct state related accept",
        # The DNAT rules of Docker before 28 and of portmap also match such a packet.
        drop(
            "meta nfproto ipv4 ct original ip daddr 127.0.0.0/8",
            "a port that is published at a loopback address is only for the host",
        ),
        "ct status dnat accept",
        *(f"{HEADER[f]} {end} {{ {networks[f]} }} accept" for f in Family if networks[f]),
    ]


def _bridge(side: str, options: RulesetOptions) -> str:
    """Matches a bridge that does not lead to the LAN."""
    others = when(options.lan_devices, f"{side}name != {_names(options.lan_devices)}")
    return " ".join([f'meta {side}kind "bridge"', *others])


def _names(devices: Iterable[str]) -> str:
    return "{ " + ", ".join(sorted({f'"{name}"' for name in devices})) + " }"
