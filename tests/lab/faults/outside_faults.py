"""Faults of connections between pods and addresses that are not pods."""

from __future__ import annotations

from tests.lab.faults.fault import Fault
from tests.lab.faults.node_faults import wall
from tests.lab.faults.scene import OUTSIDE, Scene

# That of the node exporter of Prometheus.
_NODE_PORT = 9100


def _firewall(scene: Scene) -> None:
    """Its pods still reach each other."""
    hook = "type filter hook forward priority 0;"
    rules = f"table ip gate {{ chain f {{ {hook} oifname eth0 drop; }} ; }}"
    scene.run(scene.near, f"nft '{rules}'", undo="nft delete table ip gate")


def _prohibited(scene: Scene) -> None:
    rule = f"from {scene.source.address} to {OUTSIDE} prohibit"
    scene.run(scene.near, f"ip rule add {rule}", undo=f"ip rule del {rule}")


def _hidden(scene: Scene) -> None:
    """The connection begins at the node itself."""
    scene.words = (scene.near.name, scene.words[1])
    scene.run(scene.near, "weave hide", undo="weave expose")


def _other_device(scene: Scene) -> None:
    """A route of a VPN that is too wide, for example."""
    add = "ip link add foreign type veth peer name end; ip link set foreign up; ip link set end up;"
    route = f"ip route add {OUTSIDE} dev foreign"
    scene.run(scene.near, add + route, undo="ip link del foreign")


def _other_source(scene: Scene) -> None:
    """Rules of another program give the packets an address that gets no answers."""
    hook = "type nat hook postrouting priority 0;"
    rules = f"table ip corp {{ chain p {{ {hook} ip daddr {OUTSIDE} snat to 192.0.2.77; }} ; }}"
    scene.run(scene.near, f"nft '{rules}'", undo="nft delete table ip corp")


def _port_closed(scene: Scene) -> None:
    scene.words, scene.port = (scene.words[0], scene.far.address), _NODE_PORT


def _node_firewall(scene: Scene) -> None:
    """Distributions have firewalls that refuse new connections to the node."""
    scene.listen_on_node(_NODE_PORT)
    wall(scene, scene.near, "type filter hook input priority 0", f"tcp dport {_NODE_PORT} reject")


FAULTS = [
    Fault("rule of the host prohibits it", _prohibited, "a route prohibits the packet", OUTSIDE),
    Fault("firewall to the outside", _firewall, "chain ip gate f refuses packets", OUTSIDE),
    Fault("route to another device", _other_device, "leave this node through foreign", OUTSIDE),
    Fault("masquerade to another address", _other_source, "from 192.0.2.77", OUTSIDE),
    Fault("nothing listens on the node", _port_closed, "nothing listens on TCP 9100 of node n1"),
    Fault("other node refuses the port", _port_closed, "node n2 (10.99.0.2) refuses", "n2"),
    Fault("firewall of the node", _node_firewall, "by the rule `tcp dport 9100 reject`"),
    Fault("pods are hidden from the node", _hidden, "`weave hide` hides the pods from this node"),
]
