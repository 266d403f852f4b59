"""The device and the tables that copy packets. All calls block, and raise one of `REFUSALS`."""

from __future__ import annotations

import errno
import socket
from collections.abc import Iterable
from pathlib import Path

from weave_model.prefix import Family, Prefix
from weave_netlink import addresses
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkSocket
from weave_router.core import naming
from weave_router.core.state import FdbEntry, Link, LinkKind, Neighbour, Vxlan
from weave_router.features.multicast.core import groups
from weave_router.features.multicast.core.rules import DEVICE, LOG_GROUP, PORT, SOURCE_PORTS
from weave_router.kernel import sysctl
from weave_router.kernel.firewall import objects
from weave_router.kernel.firewall.nftables import Nftables, NftablesError
from weave_router.kernel.netlink import links, neighbours, routes

REFUSALS = (OSError, NftablesError)
# Any packet of a pod fits. The outer packet is fragmented instead.
_MTU = 65000


def try_out(nft: Nftables, families: Iterable[Family]) -> None:
    """Raises if the kernel lacks something that the rules need."""
    for family in families:
        table = f"{groups.TABLES[family]}-trial"
        hop = "127.0.0.1" if family is Family.IPV4 else "::1"
        nft.run(table, f"table {table} {{ chain c {{ log group {LOG_GROUP} dup to {hop}; }}; }}")
        nft.remove(table)


def own_addresses() -> tuple[Prefix, ...]:
    """The addresses of the device. Empty: there is none."""
    with NetlinkSocket() as netlink:
        device = _device(netlink)
        if device is None:
            return ()
        found = map(addresses.decode, netlink.dump(addresses.dump()))
        held = (a.address for a in found if a and a.index == device.index)
        return tuple(sorted(each for each in held if not naming.is_link_local(each)))


def arrange(
    nft: Nftables, plan: groups.Plan, proc_sys: Path, before: groups.Plan | None = None
) -> None:
    """Makes the kernel copy as planned. `before`: what it is known to have. Idempotent."""
    families, vtep = [address.family for address in plan.own], plan.own[0]
    vxlan = Vxlan(1, PORT, vtep.family, vtep, dont_fragment=False, source_ports=SOURCE_PORTS)
    link = Link(DEVICE, LinkKind.VXLAN, naming.tunnel_mac(plan.name), _MTU, vxlan=vxlan, arp=False)
    with NetlinkSocket() as netlink:
        device = _device(netlink)
        if device is None or not device.up or own_addresses() != plan.own:
            remove(nft)
            _require_port(vtep.family)
            netlink.execute_all([links.create(link)])
            if Family.IPV6 in families:
                sysctl.write(f"net/ipv6/conf/{DEVICE}/disable_ipv6", "0", proc_sys)
        device = links.decode(netlink.get(links.get(DEVICE)))
        index = device.index
        # They guard the port, which opens when the device comes up.
        for family in families:
            table = groups.TABLES[family]
            nft.run(table, groups.commands(plan, family, index, _chains(table), before))
        netlink.execute_all(
            [
                *links.change(link, device.link),
                *(
                    addresses.add(index, a, link_scope=False, subject=DEVICE, has_route=False)
                    for a in plan.own
                ),
                *(routes.with_locked_mtu(index, groups.HOPS[f], _MTU) for f in families),
            ]
        )
        _write_ends(netlink, plan, families, index)


def read_rules() -> list[objects.Rule]:
    """The rules of the tables, to notice a change."""
    with NetlinkSocket(NETLINK_NETFILTER) as netlink:
        return [r for each in groups.TABLES.values() for r in objects.rules(netlink, *each.split())]


def remove(nft: Nftables) -> None:
    """Removes the device and the tables. Idempotent."""
    with NetlinkSocket() as netlink:
        netlink.execute_all([links.remove(DEVICE)])
        for table in filter(_chains, groups.TABLES.values()):
            nft.remove(table)


def _require_port(family: Family) -> None:
    """The guard of the port would cut off a program of the host that has it."""
    with socket.socket(addresses.AF[family], socket.SOCK_DGRAM) as probe:
        try:
            probe.bind(("", PORT))
        except OSError as error:
            raise OSError(error.errno, f"UDP {PORT}: {error.strerror}") from error


def _device(netlink: NetlinkSocket) -> links.FoundLink | None:
    try:
        return links.decode(netlink.get(links.get(DEVICE)))
    except OSError as error:
        if error.errno != errno.ENODEV:
            raise
        return None


def _chains(table: str) -> set[str]:
    with NetlinkSocket(NETLINK_NETFILTER) as netlink:
        return {rule.chain for rule in objects.rules(netlink, *table.split())}


def _write_ends(
    netlink: NetlinkSocket, plan: groups.Plan, families: list[Family], index: int
) -> None:
    names, macs = {index: DEVICE}, {end: naming.tunnel_mac(end.peer) for end in plan.ends}
    fdb = {FdbEntry(DEVICE, mac, end.address) for end, mac in macs.items()}
    hops = {Neighbour(DEVICE, end.hop(f), mac) for end, mac in macs.items() for f in families}
    had_fdb = {neighbours.decode_fdb(m, names) for m in netlink.dump(neighbours.dump_fdb(index))}
    dumped = (m for f in families for m in netlink.dump(neighbours.dump_neighbours(f)))
    had_hops = {neighbours.decode_neighbour(message, names) for message in dumped}
    netlink.execute_all(
        [
            *(neighbours.remove_neighbour(each, index) for each in had_hops - hops if each),
            *(neighbours.remove_fdb(each, index) for each in had_fdb - fdb if each),
            *(neighbours.set_fdb(each, index) for each in fdb - had_fdb),
            *(neighbours.set_neighbour(each, index) for each in hops - had_hops),
        ]
    )
