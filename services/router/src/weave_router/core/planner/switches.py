"""Kernel settings that the data plane needs."""

from __future__ import annotations

from collections.abc import Iterable

from weave_model.prefix import Family
from weave_router.core.planner import tunnels
from weave_router.core.planner.inputs import Options
from weave_router.core.state import KernelState, LinkKind, Sysctl

_CONF = "net/ipv4/conf/"
_FORWARDING = "/forwarding"
HOST_FORWARDING = {Family.IPV4: "net/ipv4/ip_forward", Family.IPV6: "net/ipv6/conf/all/forwarding"}
# RFC 3704 section 2.4: any route back is enough. Overrides a strict setting for all devices.
_LOOSE = "2"
_OFF = "0"
# The kernel uses the larger value of this and the device's own (ip-sysctl.rst).
_FILTER_OF_ALL = f"{_CONF}all/rp_filter"
_TCP_LOOSE = "net/netfilter/nf_conntrack_tcp_loose"
# Memory for what a sender can leave incomplete before the router notices it, at 2.5 kB for each
# fragment. Linux allows 4 MiB and keeps fragments for 30 s, so 60 per second keep it full.
_FRAGMENT_BYTES, FRAGMENT_SECONDS = 128 << 20, 3
REASSEMBLY_MEMORY = {
    Family.IPV4: "net/ipv4/ipfrag_high_thresh",
    Family.IPV6: "net/netfilter/nf_conntrack_frag6_high_thresh",
}
_REASSEMBLY_MEMORY = tuple(REASSEMBLY_MEMORY.values())
_REASSEMBLY_TIME = ("net/ipv4/ipfrag_time", "net/netfilter/nf_conntrack_frag6_timeout")
# The defaults of Linux.
REASSEMBLY_DEFAULTS = {
    **dict.fromkeys(_REASSEMBLY_MEMORY, "4194304"),
    **dict(zip(_REASSEMBLY_TIME, ("30", "60"), strict=True)),
}
# conntrack sees few packets of a connection on the fast path. After 2 GiB it would call a reset
# invalid, and kube-proxy drops such packets. The kernel has no such flag for a single entry.
LATE_RESETS = "net/netfilter/nf_conntrack_tcp_ignore_invalid_rst"
# Only the fast path of 0.2.0 and earlier sets it.
LIBERAL = "net/netfilter/nf_conntrack_tcp_be_liberal"
# The settings that the router may have to restore.
TRACKING = (LIBERAL, LATE_RESETS)


def wanted(options: Options, found: KernelState) -> list[Sysctl]:
    """All settings: those of the whole host, of its uplinks and of our own devices."""
    return [
        *_advertised(options, found),
        *_forwarding(found),
        *_reassembly(found),
        *_of_host(options),
        *_of_devices(options, found),
        *_of_old_tunnels(options, found),
    ]


def paths(options: Options) -> list[str]:
    """The settings that `wanted` may name or depends on."""
    return [
        *_advertisements(options),
        *(switch.path for switch in (*_of_host(options), *_of_devices(options, KernelState()))),
        _FILTER_OF_ALL,
        _TCP_LOOSE,
        *_old_filters(options),
        *_REASSEMBLY_MEMORY,
        *_REASSEMBLY_TIME,
    ]


def is_conntrack_loose(found: KernelState) -> bool:
    """Whether conntrack takes up TCP connections whose beginning it has missed."""
    return Sysctl(_TCP_LOOSE, _OFF) not in found.sysctls


def left_behind(options: Options, found: KernelState) -> list[str]:
    """The settings that stay when the router removes everything else, in the syntax of sysctl."""
    stays = [*_advertised(options, found), *_of_host(options)]
    return [f"{switch.path.replace('/', '.')}={switch.value}" for switch in stays]


def _advertisements(options: Options) -> list[str]:
    if all(universe.family is not Family.IPV6 for universe in options.universes):
        return []
    return [f"net/ipv6/conf/{name}/accept_ra" for name in sorted(set(options.uplinks))]


def _advertised(options: Options, found: KernelState) -> list[Sysctl]:
    """A node that forwards ignores router advertisements unless accept_ra is 2
    (ip-sysctl.rst). It would lose a default route that came from one. Devices that ignore them
    anyway are not changed."""
    values = {switch.path: switch.value for switch in found.sysctls}
    return [Sysctl(p, "2") for p in _advertisements(options) if values.get(p) in ("1", "2")]


def device_forwarding(name: str) -> str:
    """The setting that stops one device from forwarding although the host does."""
    return f"{_CONF}{name}{_FORWARDING}"


def _forwarding(found: KernelState) -> list[Sysctl]:
    """Devices inherit forwarding from the host's setting. It is found together with the devices, so
    a new device is not reported as wrong."""
    return [
        Sysctl(switch.path, "1")
        for switch in found.sysctls
        if switch.path.startswith(_CONF) and switch.path.endswith(_FORWARDING)
    ]


def _reassembly(found: KernelState) -> Iterable[Sysctl]:
    """Keeps the administrator's value if it means more memory or less time."""
    for switch in found.sysctls:
        if switch.path in _REASSEMBLY_MEMORY:
            yield Sysctl(switch.path, str(max(int(switch.value), _FRAGMENT_BYTES)))
        elif switch.path in _REASSEMBLY_TIME:
            yield Sysctl(switch.path, str(min(int(switch.value), FRAGMENT_SECONDS)))


def given_back(found: KernelState) -> list[Sysctl]:
    """Settings that return to the kernel's defaults when everything of the router is removed.
    Values that are not ours stay."""
    ours = {str(_FRAGMENT_BYTES), str(FRAGMENT_SECONDS)}
    return [
        Sysctl(switch.path, REASSEMBLY_DEFAULTS[switch.path])
        for switch in found.sysctls
        if switch.path in REASSEMBLY_DEFAULTS and switch.value in ours
    ]


def _old_filters(options: Options) -> list[str]:
    return [f"{_CONF}{name}/rp_filter" for name in sorted(options.old.tunnels)]


def _of_old_tunnels(options: Options, found: KernelState) -> Iterable[Sysctl]:
    """A strict filter drops packets of new pods there, because the way back is our tunnel."""
    values = {switch.path: switch.value for switch in found.sysctls}
    for path in _old_filters(options):
        if path in values and max(values[path], values.get(_FILTER_OF_ALL, _OFF)) == "1":
            yield Sysctl(path, _LOOSE)


def _of_host(options: Options) -> Iterable[Sysctl]:
    """Settings of the whole host. They are set and never restored."""
    families = {universe.family for universe in options.universes}
    yield from (Sysctl(path, "1") for family, path in HOST_FORWARDING.items() if family in families)
    if options.settings.direct:
        # A peer may send directly while the route back to it still uses the tunnel.
        for name in sorted(set(options.uplinks)):
            yield Sysctl(f"{_CONF}{name}/rp_filter", _LOOSE)


def _of_devices(options: Options, found: KernelState) -> Iterable[Sysctl]:
    """Settings that our own devices need, whatever the host has set for all devices."""
    # The way back may be another device: the other family's tunnel, or none. The guard has already
    # checked the source. So the kernel needs no check of its own, unless the setting for all
    # devices demands one.
    is_off = Sysctl(_FILTER_OF_ALL, _OFF) in found.sysctls
    for device in tunnels.devices(options):
        if device.kind is not LinkKind.BRIDGE:
            yield Sysctl(f"{_CONF}{device.name}/rp_filter", _OFF if is_off else _LOOSE)
            if options.settings.egress:
                # The way back to a server may exist only in the table of the packet's mark.
                yield Sysctl(f"{_CONF}{device.name}/src_valid_mark", "1")
        if tunnels.has_link_local(options, device):
            yield Sysctl(f"net/ipv6/conf/{device.name}/disable_ipv6", "0")
