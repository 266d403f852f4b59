"""What happens to the node n1. A new disturbance is one entry."""

from dataclasses import dataclass
from enum import IntEnum
from functools import partial

from tests.disturbances import narrow_path, transfers
from tests.disturbances.programs import DHCP_EVERYWHERE
from tests.disturbances.promises import EGRESS, N1
from tests.lab import chart_values
from tests.lab.domain_names.domains import SERVICE
from tests.lab.egress.egress_lab import FIRST, RANGES
from tests.lab.spaces import host
from tests.waiting import wait_until
from weave_router.core.naming import PROBE_LINKS


class Breaks(IntEnum):
    """The held TCP connections that the kernel may lose. Their clients connect again."""

    NONE = 0
    # Without NAT rules, a packet reaches a host that does not know the connection and resets it.
    TRANSLATED = 1
    ALL = 2


@dataclass(frozen=True)
class Disturbance:
    """`begin` and `end` are shell scripts for the node, or functions that take the site."""

    begin: object
    # None: it is over at once.
    end: object = None
    # A pattern for the line of `weave status` that names it. Empty: no message is an excuse.
    cause: str = ""
    # That line excuses only the promises whose names begin like this.
    excuses: str = ""
    breaks: Breaks = Breaks.NONE
    # The services that it ends.
    ends: tuple[str, ...] = ()
    # Its harm may come late, so the clients are watched for the whole five seconds.
    is_slow: bool = False
    # Empty: it applies to all variants of the lab.
    variant: str = ""
    # A function that takes the site while it is still calm.
    prepare: object = None


# Only an npc that has restarted needs the API server for a repair.
_WAITS = "waiting for the API server"
# What dhcpcd leaves on devices without a lease.
_REMOVE_LINK_LOCAL = "ip -4 address flush to 169.254.0.0/16; ip route flush exact 0/0 scope link"


def _loss_of(*names):
    def kill(site):
        for name in names:
            site.node.kill(name)
        # The kernel deletes the router's probe pods a moment later. `ip route flush` fails if
        # their routes vanish between its dump and its deletion.
        if "router" in names:
            exists = partial(host(site.node).succeeds, "ip", "link", "show")
            wait_until(lambda: not any(map(exists, PROBE_LINKS)))

    def start(site):
        for step in (site.node.launch, site.node.start):
            for name in names:
                step(name)

    # Without cni-shim, no pod starts, but all repairs work.
    sockets = "|".join(f"/{name}/api.sock" for name in names if name != "cni-shim")
    return Disturbance(kill, start, cause=sockets + f"|{_WAITS}" * ("npc" in names), ends=names)


def _restart_of(manager, files=()):
    def restart(site):
        for path, text in files:
            site.programs.write(path, text)
        site.programs.start(manager)
        site.programs.restart(manager)

    def stop(site):
        site.programs.stop(manager)
        site.programs.run(_REMOVE_LINK_LOCAL)

    # The status names a manager as long as it runs, so that message would excuse any fault.
    return Disturbance(restart, stop, is_slow=True)


def _restart_npc(site):
    if site.node.service_process("npc"):
        site.node.stop("npc")
        site.node.start("npc")


def _chart_values(**data):
    return lambda site: chart_values.put(site.lab, **{"egress": EGRESS} | data)


def _lose_api_server(site):
    refusal = f"ip saddr {N1[0]} tcp dport 6443 reject with tcp reset"
    site.wire.run(
        "nft", f"table ip away {{ chain c {{ type filter hook input priority 0; {refusal}; }}; }}"
    )
    site.wire.run("ss", "--kill", "--tcp", f"sport = 6443 and dst {N1[0]}")


# Both firewalls are set up as docs/firewalls.md and docs/multicast.md say.
def _reload_firewalld(site):
    sources = "".join(f'<source address="{each}"/>' for each in RANGES.split(","))
    ports = '<port port="6783" protocol="tcp"/><port port="6783-6787" protocol="udp"/>'
    site.programs.write(
        "/etc/firewalld/zones/trusted.xml", f'<zone target="ACCEPT">{sources}</zone>'
    )
    site.programs.write("/etc/firewalld/zones/public.xml", f"<zone>{ports}<forward/></zone>")
    site.programs.start("firewalld")
    site.programs.run("firewall-cmd --reload")


_RELOAD_UFW = """
grep -q 6783 /etc/ufw/user.rules || { ufw allow 6783/tcp; ufw allow 6783:6787/udp; }
ufw --force enable
ufw reload
"""
_RESTORE_IPTABLES = r"""
empty='*filter\n:INPUT ACCEPT\n:FORWARD DROP\n:OUTPUT ACCEPT\nCOMMIT\n*nat\nCOMMIT\n'
(printf "$empty"; cat /etc/older.v4) | iptables-restore
(printf "$empty"; cat /etc/older.v6) | ip6tables-restore
"""
# It fails for the settings outside `net`, which are read-only here.
_HARDEN = """
cat >/etc/sysctl.d/90-hardening.conf <<END
net.ipv4.ip_forward = 0
net.ipv6.conf.all.forwarding = 0
net.ipv4.conf.*.rp_filter = 1
net.ipv4.conf.*.send_redirects = 0
END
sysctl --system | grep 'eth0.rp_filter = 1'
"""
# The kernel forgets routes and IPv6 addresses, and networkd the others. ifup adds them again.
_FLAP = f"""
ip link set eth0 down
sleep 0.5
ip link set eth0 up
ip address replace {N1[0]}/24 dev eth0
ip address replace {FIRST[0]}/32 dev eth0
for address in {N1[1]} {FIRST[1]}; do ip address replace $address/64 dev eth0 nodad; done
ip route replace default via 10.99.0.254
ip route replace default via fd99::254
"""


def _loss_of_rules(script):
    return Disturbance(script, breaks=Breaks.TRANSLATED)


def _to_tables(verb, pattern):
    """Another disturbance may have removed them before."""
    return _loss_of_rules(f"nft list tables | grep -E '{pattern}' | sed 's/^/{verb} /' | nft -f -")


DISTURBANCES = {
    "nftables": _loss_of_rules("nft -f /etc/nftables.conf"),
    "ten-flushes": _loss_of_rules("for _ in $(seq 10); do sleep 0.1; nft flush ruleset; done"),
    "older-ruleset": _loss_of_rules("nft -f /etc/older.nft"),
    "npc-table-deleted": _to_tables("delete", "weave-npc$"),
    "npc-table-flushed": _to_tables("flush", "weave-npc$"),
    "router-tables-deleted": _to_tables("delete", "weave(-groups)?$"),
    "router-tables-flushed": _to_tables("flush", "weave(-groups)?$"),
    "firewalld": Disturbance(
        _reload_firewalld,
        lambda site: site.programs.stop("firewalld"),
        # It flushes the rules of ufw. Its own rules are no excuse, because they follow the manual.
        "INPUT drops all packets",
    ),
    "ufw": Disturbance(_RELOAD_UFW, "ufw disable"),
    "iptables-restore": Disturbance(
        _RESTORE_IPTABLES, "iptables -P FORWARD ACCEPT; ip6tables -P FORWARD ACCEPT"
    ),
    "conntrack": Disturbance("conntrack -F", breaks=Breaks.TRANSLATED),
    "networkd": _restart_of("networkd", [("/etc/systemd/network/99-all.network", DHCP_EVERYWHERE)]),
    "NetworkManager": _restart_of("NetworkManager"),
    "dhcpcd": _restart_of("dhcpcd"),
    "sysctl": Disturbance(_HARDEN),
    # The node loses its addresses, so the kernel and the router end their translations.
    "link-flap": Disturbance(_FLAP, breaks=Breaks.TRANSLATED),
    # Without the router the tunnel stays away, and n2 then needs several probes to trust it again.
    "devices-deleted": Disturbance(
        "ip link del vxlan-6784 || :; ip link del weave-groups || :",
        cause="pay-2 have no egress gateway.*its tunnel does not answer",
        excuses="egress address for another node",
        # The kernel ends the connections that it has masqueraded into a device.
        breaks=Breaks.TRANSLATED,
    ),
    "routes-flushed": Disturbance(
        "ip route flush root 10.32.0.0/12; ip -6 route flush root fd00:32::/64"
    ),
    "neighbours-flushed": Disturbance("ip neighbour flush nud permanent nud reachable nud stale"),
    "docker-in-a-pod": Disturbance(
        lambda site: site.guest.start(), lambda site: site.guest.close()
    ),
    "stray-segments": Disturbance(transfers.send_strays),
    **{f"no-{name}": _loss_of(name) for name in ("gossip", "ipam", "router", "cni-shim", "npc")},
    "no-agent": _loss_of("gossip", "ipam", "router", "cni-shim", "npc"),
    "router-stopped": Disturbance(
        lambda site: site.planned_stop.begin(),
        lambda site: site.planned_stop.end(),
        "/router/api.sock",
        ends=("router",),
        variant="fast-path",
        prepare=lambda site: site.planned_stop.prepare(),
    ),
    "no-sleeve": Disturbance(
        lambda site: site.kill_sleeve(),
        lambda site: site.start_sleeve(),
        "weave_sleeve",
        variant="encryption",
    ),
    "no-api-server": Disturbance(
        _lose_api_server,
        lambda site: site.wire.run("nft", "delete table ip away"),
    ),
    "values-changed": Disturbance(
        _chart_values(egress=f"other={FIRST[0]},{EGRESS}", nameServers=f"192.0.2.53,{SERVICE}"),
        _chart_values(),
        is_slow=True,
    ),
    "values-wrong": Disturbance(_chart_values(egress="?", nameServers=""), _chart_values()),
    "npc-restart": Disturbance(_restart_npc, cause=_WAITS),
    "path-narrows": Disturbance(narrow_path.narrow, narrow_path.widen),
}
