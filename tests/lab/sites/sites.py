"""A Kubernetes lab whose nodes stand in several sites, each with a LAN and a masquerading gateway.

The underlay of the lab is the Internet. The other nodes stay on it, as machines at a hoster do.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace

from tests.debian_kernel.underlay import counted
from tests.lab.encryption.encrypted_lab import WITH_SLEEVE, Status, router_of, sleeve, start, wire
from tests.lab.kubernetes import Cluster
from tests.lab.sharing import DUAL_STACK_RANGES
from weave.router.v1 import router_pb2
from weave_kubernetes.testing.api_server import node as node_object
from weave_lab import Lab, LabSpec, Node
from weave_lab.command import check, run
from weave_lab.layout import NETNS_ROOT, UNDERLAY_IPV4, UNDERLAY_IPV6, WIRE_HOST
from weave_lab.underlay import BRIDGE, ip_batch
from weave_router.kernel.host.wireguard import WireguardDevices

ENCRYPTED = {"WEAVE_PASSWORD": "five-boxing-wizards", "WEAVE_ENCRYPTION": "on"}
GATEWAY = """
table inet gateway {
    chain outgoing {
        type nat hook postrouting priority srcnat
        oifname outside masquerade random
    }
    chain forward {
        type filter hook forward priority filter
        iifname outside ct state != { established, related } drop
    }
    chain input {
        type filter hook input priority filter
        iifname outside meta l4proto { tcp, udp } drop
    }
}
"""
_ROUTER = """
table inet gateway {
    chain forward {
        type filter hook forward priority filter
        iifname inside ip daddr 192.168.0.0/16 drop
        iifname inside ip6 daddr fd00::/24 drop
    }
}
"""


@dataclass(frozen=True)
class Site:
    """The LAN is 192.168.`lan`.0/24 and fd00:`lan`::/64. The gateway has the host number `public`
    on the underlay, and 254 on the LAN. Node nN has the host number N there."""

    public: int
    lan: int
    nodes: Sequence[str]
    # False: the underlay has a route to the LAN, but the other sites have none.
    masquerades: bool = True

    def netns(self, lab: Lab) -> str:
        return f"{lab.name}-site{self.public}"

    def enter(self, lab: Lab) -> list[str]:
        """The prefix of a command that runs on the gateway."""
        return ["nsenter", f"--net={NETNS_ROOT / self.netns(lab)}", "--"]

    def addresses(self, host: int) -> tuple[str, str]:
        return f"192.168.{self.lan}.{host}", f"fd00:{self.lan}::{host}"


TWO_HOMES = Site(201, 2, ["n2"]), Site(202, 3, ["n3"])
TWO_BRANCHES = tuple(replace(site, masquerades=False) for site in TWO_HOMES)


def internal_ips(node: Node, sites: Sequence[Site] = ()) -> tuple[str, str]:
    """The addresses of the node's Node object: IPv4 and IPv6."""
    site = next((each for each in sites if node.name in each.nodes), None)
    layout = node.layout
    return site.addresses(layout.number) if site else (layout.address, layout.address6)


def status_of(node: Node) -> Status:
    with router_of(node) as router:
        return router.GetStatus(router_pb2.GetStatusRequest(), wait_for_ready=True)


def path_to(node: Node, peer: Node) -> Status.Path:
    """What the router of a node says about its path to another one."""
    ending = f".{peer.layout.number}"
    found = (path for path in status_of(node).paths if path.underlay_address.endswith(ending))
    return next(found, Status.Path())


@contextmanager
def lab_with_sites(
    name: str,
    sites: Sequence[Site] = TWO_HOMES,
    nodes: int = 3,
    variables: Mapping[str, str] = ENCRYPTED,
) -> Iterator[Lab]:
    """Ready nodes with both families. They use sleeve if the kernel has no WireGuard."""
    needs_sleeve = not WireguardDevices.is_possible()
    environment = {**variables, **(WITH_SLEEVE if needs_sleeve else {})}
    spec = LabSpec(name, nodes, DUAL_STACK_RANGES, environment, host="kubernetes")
    with ExitStack() as gateways, Lab.create(spec) as lab, ExitStack() as stack:
        stack.enter_context(counted(wire(lab)))
        for site in sites:
            gateways.callback(run, ["ip", "netns", "delete", site.netns(lab)])
            _build(lab, site)
        cluster = Cluster(lab)
        cluster.request("POST", "/api/v1/namespaces", {"metadata": {"name": "default"}})
        for node in lab.nodes():
            item = node_object(node.name, *internal_ips(node, sites))
            cluster.request("PUT", f"/api/v1/nodes/{node.name}", item)
        for node in lab.nodes():
            if needs_sleeve:
                stack.enter_context(sleeve(node))
            if "EXPECT_NPC" in variables:
                node.launch("npc")
        start(*lab.nodes())
        yield lab


def _build(lab: Lab, site: Site) -> None:
    gateway, (inner4, inner6) = site.netns(lab), site.addresses(WIRE_HOST)
    run(["ip", "netns", "delete", gateway])
    check(["ip", "netns", "add", gateway])
    ip_batch(
        lab.layout.wire_netns,
        [
            f"link add site{site.public} type veth peer name outside netns {gateway}",
            f"link set site{site.public} master {BRIDGE} up",
            *(f"link set {name} netns {gateway}" for name in site.nodes),
        ],
    )
    settings = ["ipv4.ip_forward=1", "ipv6.conf.all.forwarding=1", "ipv6.conf.default.accept_dad=0"]
    check([*site.enter(lab), "sysctl", "-qw", *(f"net.{each}" for each in settings)])
    ip_batch(
        gateway,
        [
            "link set lo up",
            "link add inside up type bridge forward_delay 0 mcast_snooping 0",
            *(f"link set {name} master inside up" for name in site.nodes),
            f"address add {inner4}/24 dev inside",
            f"address add {inner6}/64 dev inside nodad",
            f"address add {UNDERLAY_IPV4}.{site.public}/24 dev outside",
            f"address add {UNDERLAY_IPV6}:{site.public}/64 dev outside nodad",
            "link set outside up",
            f"route add default via {UNDERLAY_IPV4}.{WIRE_HOST}",
            f"route add default via {UNDERLAY_IPV6}:{WIRE_HOST}",
        ],
    )
    check([*site.enter(lab), "nft", "-f", "-"], stdin=GATEWAY if site.masquerades else _ROUTER)
    if not site.masquerades:
        _route_to(lab, site)
    for node in map(lab.node, site.nodes):
        own4, own6 = site.addresses(node.layout.number)
        ip_batch(
            node.layout.netns,
            [
                "route flush exact 0.0.0.0/0",
                "route flush exact ::/0",
                "address flush dev eth0 scope global",
                f"address add {own4}/24 dev eth0",
                f"address add {own6}/64 dev eth0 nodad",
                f"route replace default via {inner4}",
                f"route replace default via {inner6}",
            ],
        )


def _route_to(lab: Lab, site: Site) -> None:
    """Gives the API server and the first node, both on the underlay, a route to a LAN."""
    lan4, lan6 = site.addresses(0)
    routes = [
        f"route add {lan4}/24 via {UNDERLAY_IPV4}.{site.public}",
        f"route add {lan6}/64 via {UNDERLAY_IPV6}:{site.public}",
    ]
    for netns in (lab.layout.wire_netns, lab.node("n1").layout.netns):
        ip_batch(netns, routes)
