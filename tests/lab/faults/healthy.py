"""Unusual networks in which the connection works. `weave why` must not name a cause here."""

from __future__ import annotations

import sys

from tests.lab.faults import service_faults
from tests.lab.faults.fault import Cause, Variation
from tests.lab.faults.node_faults import track, wall
from tests.lab.faults.path_faults import claim_address, refuse
from tests.lab.faults.scene import OUTSIDE, PORT, Scene, add_pod
from weave_lab.command import check


def _source(script: str) -> Cause:
    return lambda scene: scene.run(scene.source, script)


def _target(script: str) -> Cause:
    return lambda scene: scene.run(scene.target, script)


def _listen(address: str) -> Cause:
    def cause(scene: Scene) -> None:
        scene.silence()
        scene.listen(scene.target.address if address == "own" else address)

    return cause


def _redirect(scene: Scene) -> None:
    """Proxies next to a program do this."""
    scene.silence()
    scene.listen(port=15006)
    hook = "type nat hook prerouting priority dstnat;"
    scene.run(
        scene.target,
        f"nft 'table ip mesh {{ chain p {{ {hook} tcp dport {PORT} redirect to 15006; }} ; }}'",
    )


def _old_redirect(scene: Scene) -> None:
    """nftables does not show such rules."""
    scene.silence()
    scene.listen("127.0.0.1")
    scene.listen(port=15006)
    rule = f"-p tcp --dport {PORT} -j REDIRECT --to-ports 15006"
    scene.run(scene.target, f"iptables-legacy -t nat -A PREROUTING {rule}")


def _to_loopback(scene: Scene) -> None:
    """A node of kind leads to Docker's resolver in this way."""
    scene.listen_on_node(9100)
    switch = "sysctl -qw net.ipv4.conf.all.route_localnet"
    scene.run(scene.near, f"{switch}=1", undo=f"{switch}=0")
    service_faults.serve(scene, "127.0.0.11", 9100)


def _policy(scene: Scene) -> None:
    web = {"podSelector": {"matchLabels": {"app": "web"}}}
    ports = [{"protocol": "TCP", "port": PORT}]
    scene.apply_policy(
        {
            "podSelector": {"matchLabels": {"app": "db"}},
            "ingress": [{"from": [web], "ports": ports}],
        }
    )


def _accepting_firewall(scene: Scene) -> None:
    hook = "type filter hook forward priority 0; policy drop;"
    rules = f"table ip wall {{ chain f {{ {hook} ip saddr 10.32.0.0/12 accept; }} ; }}"
    scene.run(scene.near, f"nft '{rules}'", undo="nft delete table ip wall")


def _relay(scene: Scene) -> None:
    """Packets of pods go through n3."""
    refuse(scene, "n2", f"ip saddr {scene.near.address} udp dport 6784")


def _small_link(scene: Scene) -> None:
    """A switch between the nodes drops large packets."""
    link = ["ip", "-n", scene.lab.layout.wire_netns, "link", "set", "n2", "mtu"]
    scene.afterwards.callback(check, [*link, "1500"])
    check([*link, "1440"])


def _to_itself(scene: Scene) -> None:
    scene.source = scene.target
    scene.words = (f"default/{scene.target.name}", scene.target.address)


def _from_node(scene: Scene) -> None:
    scene.words = (scene.near.name, scene.words[1])


def _other_firewall(scene: Scene) -> None:
    """The router adds a rule that accepts packets of pods."""
    hook = "type filter hook forward priority 0; ct state established accept;"
    rules = f"table inet last {{ chain f {{ {hook} reject; }} ; }}"
    scene.run(scene.near, f"nft '{rules}'", undo="nft delete table inet last")


def _overlap(scene: Scene) -> None:
    """The host has a network of its own inside the range of pods."""
    add = "ip link add old type veth peer name end; ip link set old up; ip link set end up;"
    route = "ip route add 10.32.0.0/11 dev old"
    scene.run(scene.near, add + route, undo="ip link del old")


def _other_secret(scene: Scene) -> None:
    """Without encryption and relays, only the agents need the secret."""
    scene.far.kill("gossip")
    scene.far.start("gossip", environment={"WEAVE_PASSWORD": "another-secret-than-the-others"})
    scene.afterwards.callback(scene.far.start, "gossip")
    scene.afterwards.callback(scene.far.kill, "gossip")


def _service(scene: Scene) -> None:
    service_faults.serve(scene, scene.target.address)


def _host_port(scene: Scene) -> None:
    service_faults.open_host_port(scene, scene.target.address)


def _live(scene: Scene) -> None:
    scene.is_live = True


def _live_service(scene: Scene) -> None:
    scene.is_live = True
    _service(scene)


def _other_port_closed(scene: Scene) -> None:
    wall(scene, scene.near, "type filter hook forward priority -150", "tcp dport 25 drop")


def _masquerade_all(scene: Scene) -> None:
    """The packets get the node's overlay address."""
    hook = "type nat hook postrouting priority 0"
    wall(scene, scene.near, hook, "ip saddr 10.32.0.0/12 masquerade")


def _strict_filter(scene: Scene) -> None:
    switch = "/proc/sys/net/ipv4/conf/all/rp_filter"
    scene.run(scene.near, f"echo 1 > {switch}", undo=f"echo 0 > {switch}")


def nothing(scene: Scene) -> None:
    """The pods as they are."""


def _old_datagrams(scene: Scene) -> None:
    """A client sends from one port forever, and its first pod is gone."""
    scene.use_udp()
    # One datagram stands for all. Its conntrack entry must outlast a slow test.
    timeout = "sysctl net.netfilter.nf_conntrack_udp_timeout"
    scene.run(scene.near, f"{timeout}=600", undo=f"{timeout}=30")
    scene.is_spoiled = True
    name = f"old-{scene.target.name}"
    old = add_pod(scene.far, name, "db")
    service_faults.serve_each(scene, {}, old.address)
    send = f"s.bind(('', 5353)); s.sendto(b'', ('{scene.words[1]}', {scene.port}))"
    client = [sys.executable, "-ISc", f"import socket; s = socket.socket(2, 2); {send}"]
    assert scene.source.exec(client).returncode == 0
    scene.far.delete_pod(name)
    scene.near.exec(["nft", "delete table ip kube-proxy"])
    service_faults.serve_each(scene, {}, scene.target.address)


def _small_route(scene: Scene) -> None:
    """The node tells the pod to send smaller packets."""
    pod = scene.target.address
    scene.run(scene.near, f"ip route change $(ip route show {pod}) mtu 1200")
    scene.is_spoiled = True


def _verified(scene: Scene) -> None:
    """`weave verify` reads the same path. Earlier cases may have damaged other pods."""
    done = scene.near.exec(["weave", "verify"])
    assert not done.stderr
    assert "n2" not in done.stdout


def _without_npc(scene: Scene) -> None:
    """The router of the other node knows the name, too."""
    scene.near.kill("npc")
    scene.afterwards.callback(scene.near.start, "npc")
    scene.words = (scene.words[0], f"default/{scene.target.name}")


def _ping(scene: Scene) -> None:
    scene.protocol = "ICMP"


def _live_udp(scene: Scene) -> None:
    scene.use_udp()
    scene.is_live = True


VARIATIONS = [
    Variation("same node", nothing),
    Variation("other node", nothing, node="n2"),
    Variation("verify agrees", _verified, node="n2"),
    Variation("both nodes answer", nothing, node="n2", shown="ok    program"),
    Variation("other node, asked there", nothing, node="n2", asked="n2"),
    Variation("listens on its address only", _listen("own")),
    Variation("listens on all IPv6 addresses", _listen("::")),
    Variation("listens on a mapped address", _listen("::ffff:0.0.0.0")),
    Variation("a proxy redirects the port", _redirect, notes=1, doubts=1),
    Variation("a proxy redirects by iptables-legacy", _old_redirect, doubts=1),
    Variation("a proxy on another node redirects", _old_redirect, node="n2", doubts=1),
    Variation("policy allows it", _policy),
    Variation("firewall accepts pods", _accepting_firewall),
    Variation("pod with a second interface", _target("ip link add x type veth peer name y")),
    Variation(
        "VPN routes instead of a default route",
        _source(
            "ip route add 0.0.0.0/1 via 169.254.1.1 dev eth0 onlink;"
            "ip route add 128.0.0.0/1 via 169.254.1.1 dev eth0 onlink; ip route del default"
        ),
    ),
    Variation("smaller packets", _source("ip link set eth0 mtu 1300")),
    Variation("to itself", _to_itself),
    Variation("IPv6", Scene.use_ipv6),
    Variation("IPv6 to another node", Scene.use_ipv6, node="n2"),
    Variation("IPv6, asked there", Scene.use_ipv6, node="n2", asked="n2"),
    Variation("from the node", _from_node),
    Variation("from the node to another", _from_node, node="n2"),
    Variation("outside", nothing, node=OUTSIDE),
    Variation("Service with a pod of another node", _service, node="n2", shown="ok    service"),
    Variation("host port", _host_port, shown="ok    service"),
    Variation("two other nodes have one address", claim_address),
    Variation("many tracked connections", lambda scene: track(scene, "some")),
    Variation("live", _live, shown="accepts a connection of default/web"),
    Variation("live through a Service", _live_service, node="n2", shown="the answer on n2"),
    Variation("UDP", Scene.use_udp, shown="no rule of this node stops a packet"),
    Variation("UDP to another node", Scene.use_udp, node="n2", shown="ok    program"),
    Variation("old UDP connection", _old_datagrams, node="n2", shown="which no pod has", notes=1),
    Variation("ping", _ping, node="n2", shown="answers a ping of default/web"),
    Variation("live over UDP", _live_udp, node="n2", shown="the answer on n2"),
    Variation("live to the outside", _live, node=OUTSIDE, shown="leaves through eth0"),
    Variation("program on the node", lambda scene: scene.listen_on_node(9100)),
    Variation("firewall drops another port", _other_port_closed, node="n2"),
    Variation("masquerade of all packets", _masquerade_all, node="n2"),
    Variation("strict reverse path filter", _strict_filter, node="n2"),
    Variation("relay", _relay, node="n2", shown="packets reach n2 through n3", only=("vxlan",)),
    Variation(
        "name without npc", _without_npc, "n2", shown="ok    program", notes=1, only=("vxlan",)
    ),
    Variation("small route", _small_route),
    # The router needs a few seconds to notice it.
    Variation("small link", _small_link, node="n2", shown="No fault was found"),
    Variation("firewall rejects unknown packets", _other_firewall),
    Variation("network of the host around the range", _overlap),
    Variation(
        "other secret",
        _other_secret,
        node="n2",
        shown="the agents do not reach n2 (",
        notes=1,
        only=("vxlan", "direct", "fallback", "cache"),
    ),
    Variation("NAT to the loopback device", _to_loopback, shown="ok    source", notes=1),
]
