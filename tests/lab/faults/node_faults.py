"""Faults of one node: its routes, rules and firewalls."""

from __future__ import annotations

import sys

from tests.lab.faults import fill_tracking
from tests.lab.faults.fault import Cause, Fault
from tests.lab.faults.scene import PORT, Scene
from weave_lab import Node

_TABLE = "inet weave"
_HOOK = "type filter hook forward priority"
# In the mode `on`, packets to pods skip the host's routing rules, also if the router only observes.
_PLAINTEXT = ("vxlan", "direct", "relay", "fallback", "cache")


def _firewall(priority: int, rule: str) -> Cause:
    return lambda scene: wall(scene, scene.near, f"{_HOOK} {priority}", rule)


def wall(scene: Scene, node: Node, hook: str, rule: str, table: str = "wall") -> None:
    """A firewall of another program."""
    rules = f"table ip {table} {{ chain f {{ {hook}; {rule}; }} ; }}"
    scene.run(node, f"nft '{rules}'", undo=f"nft delete table ip {table}")


def device_to(address: str) -> str:
    """A part of a script: the device by which the node sends to an address."""
    return f"$(ip -o route get {address} | sed 's/.* dev \\([^ ]*\\).*/\\1/')"


def _old_firewall(scene: Scene) -> None:
    """nftables does not show its rules."""
    rule = f"FORWARD -p tcp --dport {PORT} -j DROP"
    scene.run(scene.near, f"iptables-legacy -I {rule}", undo=f"iptables-legacy -D {rule}")


def _link_down(scene: Scene) -> None:
    """The end of the pod's link on the node."""
    scene.run(scene.near, f"ip link set {device_to(scene.source.address)} down")
    scene.is_spoiled = True


def _answers_lost(scene: Scene) -> None:
    """Policy routing of the host concerns only one direction."""
    rule = f"from {scene.target.address} blackhole"
    scene.run(scene.near, f"ip rule add {rule}", undo=f"ip rule del {rule}")


def _vpn(scene: Scene) -> None:
    """A VPN takes all packets, by a table of its own."""
    add = "ip link add foreign type veth peer name end; ip link set foreign up; ip link set end up;"
    route = "ip route add default dev foreign table 51820; ip rule add pref 10 lookup 51820"
    scene.run(scene.near, add + route, undo="ip rule del pref 10; ip link del foreign")


def _no_forwarding(scene: Scene) -> None:
    switch = "/proc/sys/net/ipv4/ip_forward"
    scene.run(scene.near, f"echo 0 > {switch}", undo=f"echo 1 > {switch}")


def _route_removed(scene: Scene) -> None:
    scene.run(scene.near, f"ip route del {scene.target.address}")
    scene.is_spoiled = True


def _route_elsewhere(scene: Scene) -> None:
    """A VPN does this, for example."""
    add = "ip link add foreign type veth peer name end; ip link set foreign up; ip link set end up;"
    route = f"ip route replace {scene.target.address}/32 dev foreign"
    scene.run(scene.near, add + route, undo="ip link del foreign")
    scene.is_spoiled = True


def _overlap(scene: Scene) -> None:
    """The host has a network of its own that contains the pod."""
    net = scene.target.address.rpartition(".")[0]
    add = "ip link add foreign type veth peer name end; ip link set foreign up; ip link set end up;"
    scene.run(scene.near, f"{add} ip addr add {net}.250/24 dev foreign", undo="ip link del foreign")


def track(scene: Scene, share: str = "") -> None:
    """Fills the table of tracked connections. `share`: see `fill_tracking`."""
    program = f"{sys.executable} {fill_tracking.__file__}"
    scene.run(scene.near, f"{program} {share}", undo=f"{program} empty")


def _binding_removed(scene: Scene) -> None:
    """The node then drops packets of the pod as forged ones."""
    script = (
        f"nft -j list set {_TABLE} bindings4 >/dev/null;"
        f"nft list set {_TABLE} bindings4 | grep -o '\"[^,}}]*{scene.source.address}' |"
        f' while read e; do nft "delete element {_TABLE} bindings4 {{ $e }}"; done'
    )
    scene.run(scene.near, script)
    scene.is_spoiled = True


FAULTS = [
    Fault(
        "forwarding is off", _no_forwarding, "Run `sysctl -w net.ipv4.ip_forward=1` on this node"
    ),
    Fault("host lost the route to the pod", _route_removed, "does not forward packets"),
    Fault("foreign route to a pod of this node", _route_elsewhere, "to foreign"),
    Fault("foreign route to another node", _route_elsewhere, "to foreign", node="n2"),
    Fault("network of the host in the range", _overlap, "to foreign", node="n2"),
    Fault("connection tracking is full", track, "cannot track more"),
    Fault("binding removed", _binding_removed, "as forged"),
    Fault("node's end of the link is down", _link_down, "connection of default/web"),
    Fault(
        "rule of the host drops answers",
        _answers_lost,
        "does not accept packets from",
        "n2",
        only=_PLAINTEXT,
    ),
    Fault("VPN takes all routes", _vpn, "to foreign, not to default/web", "n2", only=_PLAINTEXT),
    Fault(
        "firewall drops one port",
        _firewall(-150, f"tcp dport {PORT} drop"),
        f"chain ip wall f of this node drops the packet by the rule `tcp dport {PORT} drop`",
        "n2",
    ),
    Fault("iptables-legacy drops one port", _old_firewall, "a rule of iptables-legacy", "n2"),
    Fault("foreign firewall before all others", _firewall(-150, "drop"), "chain ip wall f refuses"),
]
