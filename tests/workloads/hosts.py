"""The kinds of host. Each function changes a lab before its pod network starts.

Two nodes share a LAN with a router, which leads to the outside:

    n1, n2 --- LAN (10.99.0.0/24) --- router --- outside (198.18.0.0/15)
"""

from tests.workloads.ends import End

# Hosts for crawlers. The outside answers for whole networks, and the router for those of the LAN.
MANY = 400
WORLD = {
    4: [f"198.18.{1 + n // 200}.{1 + n % 200}" for n in range(MANY)],
    6: [f"2001:db8:1::1:{n + 1:x}" for n in range(MANY)],
}
NEIGHBOURS = {
    4: [f"10.98.{1 + n // 200}.{1 + n % 200}" for n in range(MANY)],
    6: [f"fd99::1:{n + 1:x}" for n in range(MANY)],
}
OUTSIDE = {4: "198.18.0.1", 6: "2001:db8:1::1"}
SECOND_OUTSIDE = {4: "198.18.0.2", 6: "2001:db8:1::2"}
# The way to this host of the outside has a small MTU.
NARROW = {4: "198.19.0.1", 6: "2001:db8:2::1"}
NARROW_MTU = 1280
ROUTER = {4: "10.99.0.254", 6: "fd99::254"}


def connect_outside(router: End, outside: End):
    for name, n, mtu, addresses in (("wide", 1, 1500, OUTSIDE), ("narrow", 2, NARROW_MTU, NARROW)):
        four, six = f"{addresses[4].removesuffix('1')}0/16", f"2001:db8:{n}::/64"
        router.ip(
            f"link add {name} mtu {mtu} type veth peer {name} mtu {mtu} netns {outside.space.name}",
            f"address add 192.0.2.{4 * n + 1}/30 dev {name}",
            f"address add fd97:{n}::1/64 dev {name} nodad",
            f"link set {name} up",
            f"route add {four} via 192.0.2.{4 * n + 2}",
            f"route add {six} via fd97:{n}::2",
        )
        outside.ip(
            f"address add 192.0.2.{4 * n + 2}/30 dev {name}",
            f"address add fd97:{n}::2/64 dev {name} nodad",
            f"link set {name} up",
            f"route add local {four} dev lo",
            f"route add local {six} dev lo",
        )
    own = (*OUTSIDE.values(), *SECOND_OUTSIDE.values(), *NARROW.values())
    outside.ip(
        *(f"address add {each} dev lo {'nodad' * (':' in each)}" for each in own),
        f"route add default via 192.0.2.5 src {OUTSIDE[4]}",
        f"route add default via fd97:1::1 src {OUTSIDE[6]}",
    )
    outside.sysctl("ipv6.ip_nonlocal_bind=1", "ipv4.conf.all.rp_filter=0")
    outside.sysctl("ipv4.conf.narrow.rp_filter=0", "ipv4.tcp_fastopen=3")
    router.sysctl("ipv4.ip_forward=1", "ipv6.conf.all.forwarding=1")
    router.ip(
        *(f"address add {each}/22 dev wire" for each in NEIGHBOURS[4]),
        *(f"address add {each}/128 dev wire nodad preferred_lft 0" for each in NEIGHBOURS[6]),
    )


def plain(site):
    pass


def vpn(site):
    """The default route has no gateway, and leads into a point-to-point device, as with PPPoE."""
    for n, node in enumerate(site.nodes, 1):
        ends = (f"TUN,tun-name={name},iff-no-pi" for name in (f"to{n}", f"vpn{n}"))
        site.router.start(f"socat {' '.join(ends)}")
        site.router.wait_for(f"ip link show vpn{n}")
        site.router.ip(f"link set vpn{n} netns {node.space.path}")
        for end, name, own, peer in ((site.router, f"to{n}", 1, 2), (node, f"vpn{n}", 2, 1)):
            end.ip(
                # The queue holds all packets of a workload while socat waits for a processor.
                f"link set {name} mtu 1380 txqueuelen 20000 up",
                f"address add 100.64.{n}.{own} peer 100.64.{n}.{peer} dev {name}",
                f"address add fd98:{n}::{own}/64 dev {name} nodad",
            )
        node.ip(f"route replace 0.0.0.0/0 dev vpn{n}", f"route replace ::/0 dev vpn{n}")


def proxy_arp(site):
    """The default route has no gateway, and the router answers ARP and NDP for the outside."""
    site.router.sysctl("ipv4.conf.wire.proxy_arp=1", "ipv4.neigh.wire.proxy_delay=0")
    site.router.sysctl("ipv6.conf.all.proxy_ndp=1", "ipv6.neigh.wire.proxy_delay=0")
    known = (*WORLD[6], OUTSIDE[6], SECOND_OUTSIDE[6], NARROW[6])
    site.router.ip(*(f"neighbour add proxy {each} dev wire" for each in known))
    for node in site.nodes:
        node.ip("route replace 0.0.0.0/0 dev eth0", "route replace ::/0 dev eth0")


def jumbo(site):
    """The LAN has an MTU of 9,000, and the outside one of 1,500."""
    site.router.ip(*(f"link set {name} mtu 9000" for name in ("n1", "n2", "wire")))
    for node in site.nodes:
        node.ip("link set eth0 mtu 9000")


def bond(site):
    for node in site.nodes:
        node.ip("link add bond0 type bond mode active-backup", "link set eth0 down")
        node.ip("link set eth0 master bond0")
    _move_addresses(site, "bond0")


def vlan(site):
    for n, node in enumerate(site.nodes, 1):
        node.ip("link add eth0.7 link eth0 type vlan id 7")
        site.router.ip(
            f"link set n{n} nomaster",
            f"link add n{n}.7 link n{n} type vlan id 7",
            f"link set n{n}.7 master wire up",
        )
    _move_addresses(site, "eth0.7")


def _move_addresses(site, device):
    site.uplink = device
    for n, node in enumerate(site.nodes, 1):
        node.ip(
            "address flush dev eth0",
            f"link set {device} up",
            f"address add 10.99.0.{n}/24 dev {device}",
            f"address add fd99::{n}/64 dev {device} nodad",
            *(f"route replace default via {each} dev {device}" for each in ROUTER.values()),
        )


HOSTS = {"plain": plain, "vpn": vpn, "proxy-arp": proxy_arp, "jumbo": jumbo}
# Not each kernel has these drivers.
HOSTS_ON_DEBIAN_KERNEL = {"bond": bond, "vlan": vlan}
