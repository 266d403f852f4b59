"""The table of first contacts: what a cluster may have when weave-net is installed.

The suites beside_k3s, uninstall and failed_uninstalls of tests/k8s have real kubelets.
"""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from ipaddress import ip_network

from tests.first_contacts.site import Site
from tests.lab.migration.two_networks import sh

DUAL_STACK = "10.244.0.0/16,fd00:244::/56"


@dataclass(frozen=True)
class State:
    """Without a `cause` pods must work. With one, the first problem and the log must match it."""

    prepare: Callable[[Site], object]
    cause: str = ""
    # The agents take the nodes over, although pods do not work.
    takes_over: bool = False
    # What the problem tells the user to do. Afterwards pods must work.
    remedy: Callable[[Site], object] | None = None
    # Pods work, but the first node's list must match this.
    warning: str = ""
    # New pods have their addresses in these.
    ranges: str = ""
    variables: Mapping[str, str] = field(default_factory=dict)
    host: str = ""


def routed_network(site, file, name, plugin="ptp", cidrs=DUAL_STACK):
    """A network without a tunnel, in both families, as kindnet and Calico build one."""
    site.pod_cidr(DUAL_STACK)
    for number, node in enumerate(site.nodes, 1):
        subnets = _subnets(cidrs, number)
        routes = [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}]
        ranges = [[{"subnet": each}] for each in subnets]
        ipam = {"type": "host-local", "dataDir": "/run/old", "ranges": ranges, "routes": routes}
        site.conflist(node, file, name, {"type": plugin, "ipam": ipam})
        site.patch_node(node, {"spec": {"podCIDRs": subnets}})
        if plugin != "ptp":
            (node.layout.bin_dir / plugin).symlink_to("ptp")
        sh(node, "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1")
        for other in (each for each in site.nodes if each.name != node.name):
            sh(other, f"ip route add {subnets[0]} via {node.address}")
            sh(other, f"ip route add {subnets[1]} via {node.layout.address6}")
    site.old_pods()


def _subnets(cidrs, number):
    four, six = map(ip_network, cidrs.split(","))
    return [f"{four[number << 8]}/24", f"{six[number << 64]}/64"]


def flannel(site):
    site.pod_cidr("10.244.0.0/16")
    site.agent_pods("kube-flannel-ds", "flannel")
    site.stand_in("flannel")


def flannel_in_other_folder(site):
    site.pod_cidr("10.244.0.0/16")
    site.stand_in("flannel")
    site.on_all("mv /etc/cni/net.d/10-flannel.conflist /run")


def k3s(site):
    flannel_in_other_folder(site)
    for node, role in zip(site.nodes, ("server", "agent"), strict=True):
        site.patch_node(
            node, {"metadata": {"annotations": {"k3s.io/node-args": json.dumps([role])}}}
        )
    # It explains why a Node is ready, but k3s does not read it.
    podman(site)


def kindnet(site):
    site.agent_pods("kindnet")
    routed_network(site, "10-kindnet.conflist", "kindnet")


def calico(site):
    site.agent_pods("calico-node")
    cidrs = "192.168.0.0/16,fd00:168::/56"
    routed_network(site, "10-calico.conflist", "k8s-pod-network", "calico", cidrs)


def weave_net(site):
    site.agent_pods("weave-net", "weaveworks/weave-kube:2.8.1", "/etc")
    site.stand_in("weave")


def unknown_network(site):
    routed_network(site, "50-mine.conflist", "mine", cidrs="10.200.0.0/16,fd00:200::/56")


def podman(site):
    for node in site.nodes:
        site.conflist(node, "87-podman-bridge.conflist", "podman", {"type": "bridge"})


def unused_conflist(file):
    def prepare(site):
        for node in site.nodes:
            site.conflist(node, file, "former", {"type": "bridge"})

    return prepare


def stopped_flannel(site):
    site.pod_cidr("10.244.0.0/16")
    site.stand_in("flannel", keeps_running=False)
    site.on_all("rm /etc/cni/net.d/10-flannel.conflist")
    for node in site.nodes:
        site.set_ready(node, is_ready=False)


def remove_flannel_devices(site):
    site.on_all("ip link del cni0; ip link del flannel.1")


def flannel_rules(site):
    stopped_flannel(site)
    remove_flannel_devices(site)


def kube_router_rules(site):
    site.on_all("ip6tables -N KUBE-ROUTER-FORWARD; ip6tables -A FORWARD -j KUBE-ROUTER-FORWARD")


def pods_without_network(site):
    """They have all addresses that the nodes would give out first."""
    site.pod_cidr("10.244.0.0/27,fd00:244::/123")
    for number in (*range(1, 9), *range(16, 25)):
        addresses = f"10.244.0.{number}", f"fd00:244::{number:x}"
        site.running_pod(site.nodes[number % 2], f"old-{number}", addresses)


def wide_routes(site):
    site.on_all("ip route add 10.0.0.0/8 via 10.99.0.254; ip route add fd00::/8 via fd99::254")
    site.outside("10.7.7.7")
    site.outside("fd07::7")


def wide_routes_and_pod_cidr(site):
    site.pod_cidr(DUAL_STACK)
    wide_routes(site)


def vpn_on_second_node(site):
    script = "ip route add 10.33.0.0/16 via 10.99.0.254 table 52; ip rule add lookup 52"
    sh(site.nodes[1], script)
    site.outside("10.33.0.7")


def route_inside(destination, gateway):
    def prepare(site):
        site.pod_cidr(DUAL_STACK)
        site.on_all(f"ip route add {destination} via {gateway}")

    return prepare


def name_server(address, pod_cidr=""):
    def prepare(site):
        if pod_cidr:
            site.pod_cidr(pod_cidr)
        site.outside(address)
        for node in site.nodes[0 if pod_cidr else 1 :]:
            sh(node, f"echo 'nameserver {address} # of the office' >/run/resolv.conf")

    return prepare


def spare_name_server(site):
    site.pod_cidr(DUAL_STACK)
    site.on_all("printf 'nameserver %s\\n' 192.0.2.53 10.244.0.53 >/run/resolv.conf")


_CLOSED = "table inet closed { chain in { type filter hook input priority 0; %s; }; }"


def closed(*rules):
    return lambda site: site.on_all(f"nft '{_CLOSED % '; '.join(rules)}'")


def remove_firewall(site):
    site.on_all("nft delete table inet closed")


STATES = {
    # A running network
    "flannel": State(
        flannel, "flannel serves this node.*migration check.*daemonset kube-flannel-ds"
    ),
    "k3s": State(k3s, "the flannel inside k3s serves this node.*flannel-backend: none"),
    "kindnet": State(kindnet, "kindnet serves this node.*delete daemonset kindnet"),
    "calico": State(calico, "Calico serves this node.*delete daemonset calico-node"),
    "weave-net": State(weave_net, "Weave Net serves this node.*migration check"),
    "unknown-network": State(unknown_network, "the network mine serves this node.*50-mine"),
    "network-in-other-folder": State(flannel_in_other_folder, "outside of cni.confDir"),
    # What one has left
    "podman-conflist": State(podman, ranges="10.32.0.0/12"),
    "later-conflist": State(unused_conflist("99-former.conflist")),
    "earlier-conflist": State(
        unused_conflist("05-former.conflist"),
        "05-former.conflist.*cni.exclusive=true",
        remedy=lambda site: [
            site.on_all("rm /etc/cni/net.d/05-former.conflist"),
            *(site.set_ready(node, is_ready=False) for node in site.nodes),
        ],
    ),
    "earlier-conflist-exclusive": State(
        unused_conflist("05-former.conflist"), variables={"WEAVE_EXCLUSIVE": "true"}
    ),
    "flannel-devices": State(stopped_flannel, r"existing route 10\.244\..*reboot this node"),
    "flannel-devices-other-range": State(
        stopped_flannel, warning="rules of flannel", variables={"IPALLOC_RANGE": "10.48.0.0/12"}
    ),
    "flannel-rules": State(
        flannel_rules,
        "rules of flannel, such as FLANNEL-.*reboot",
        takes_over=True,
        remedy=lambda site: site.on_all("nft delete table ip nat; nft delete table ip filter"),
    ),
    "kube-router-rules": State(kube_router_rules, warning="rules of kube-router.*reboot"),
    "pods-without-network": State(pods_without_network, warning="former network.*default/old-"),
    # Routes and name servers
    "wide-routes": State(wide_routes, ranges="172.24.0.0/14"),
    "wide-routes-and-pod-cidr": State(wide_routes_and_pod_cidr, ranges=DUAL_STACK),
    "vpn-on-second-node": State(vpn_on_second_node, ranges="10.48.0.0/12"),
    "route-inside": State(route_inside("10.244.7.0/24", "10.99.0.254"), "route 10.244.7.0/24"),
    "ipv6-route-inside": State(
        route_inside("fd00:244:0:7::/64", "fd99::254"),
        "route fd00:244:0:7::/64",
        remedy=lambda site: site.on_all("ip route del fd00:244:0:7::/64"),
    ),
    "name-server-of-second-node": State(name_server("10.40.7.7"), ranges="10.48.0.0/12"),
    "spare-name-server-in-pod-cidr": State(spare_name_server, warning="10.244.0.53, a name server"),
    "name-server-in-pod-cidr": State(
        name_server("fd00:244::53", DUAL_STACK), "fd00:244::53, a name server.*ipam.ranges"
    ),
    # Firewalls and the kernel
    "closed-mesh-port": State(
        closed("tcp dport 6783 drop"), "TCP 6783", takes_over=True, remedy=remove_firewall
    ),
    "closed-vxlan-port": State(closed("udp dport 6784 drop"), "UDP 6784", takes_over=True),
    "kernel-without-ipv6": State(
        lambda site: site.pod_cidr(DUAL_STACK), "no IPv6", takes_over=True, host="no-ipv6"
    ),
}
