"""Faults between the nodes n1 and n2."""

from __future__ import annotations

from tests.lab.faults.fault import Cause, Fault
from tests.lab.faults.node_faults import wall
from tests.lab.faults.scene import PORT, Scene
from tests.waiting import wait_until


def refuse(scene: Scene, node: str, match: str) -> None:
    """A firewall of a node drops some packets on their way in."""
    hook = "type filter hook input priority -5;"
    rules = f"table inet shut {{ chain i {{ {hook} {match} drop; }} ; }}"
    scene.run(scene.lab.node(node), f"nft '{rules}'", undo="nft delete table inet shut")


def _refuse(node: str, match: str) -> Cause:
    return lambda scene: refuse(scene, node, match)


def _refuse_here(scene: Scene) -> None:
    """A firewall of the node drops what the tunnel sends."""
    wall(scene, scene.near, "type filter hook output priority 0", "udp dport 6783-6784 drop")


def _hide_small_route(scene: Scene) -> None:
    """The node cannot tell the pod to send smaller packets."""
    scene.is_large = True
    wait_until(scene.connects)
    wall(scene, scene.near, "type filter hook output priority 0", "icmp type 3 drop", "ban")
    pod = scene.target.address
    scene.run(scene.near, f"ip route change $(ip route show {pod}) mtu 1200")
    scene.is_spoiled = True


def _masquerade(scene: Scene) -> None:
    """The other node expects addresses of pods."""
    rule = f"ip saddr 10.32.0.0/12 snat to {scene.near.address}"
    wall(scene, scene.near, "type nat hook postrouting priority 0", rule)


def _cut_off(scene: Scene) -> None:
    scene.has_disturbed = True
    for other in ("n1", "n3"):
        scene.lab.cut("n2", other)
        scene.afterwards.callback(scene.lab.heal, "n2", other)


def claim_address(scene: Scene) -> None:
    """n3 has the same underlay address as n2, for example because an image was copied."""
    scene.has_disturbed = True
    copy, address = scene.lab.node("n3"), scene.lab.node("n2").layout.address
    copy.kill("gossip")
    copy.start("gossip", environment={"WEAVE_UNDERLAY_ADDRESS": address})
    scene.afterwards.callback(copy.start, "gossip")
    scene.afterwards.callback(copy.kill, "gossip")


def _interface_down(scene: Scene) -> None:
    scene.run(scene.target, "ip link set eth0 down")


def _deleted(scene: Scene) -> None:
    scene.silence()
    scene.far.delete_pod(scene.target.name)
    scene.is_spoiled = True


def _firewall_there(scene: Scene) -> None:
    """Only the other node sees its rules at work."""
    scene.is_live = True
    hook = "type filter hook forward priority -150"
    wall(scene, scene.far, hook, f"tcp dport {PORT} drop")


FAULTS = [
    Fault("nothing listens there", Scene.silence, f"nothing listens on TCP {PORT}", "n2"),
    Fault("asked there", Scene.silence, f"nothing listens on TCP {PORT}", "n2", "n2"),
    Fault("interface there is down", _interface_down, "interface eth0 of default/db", "n2"),
    Fault("pod there is deleted", _deleted, "no pod has the address", "n2"),
    Fault(
        "other node refuses the tunnel",
        _refuse("n2", "udp dport 6784"),
        "do not reach n2, but its agent answers",
        "n2",
    ),
    Fault("this node refuses the tunnel", _refuse_here, "ip wall f refuses UDP 6784", "n2"),
    Fault("too small a route, in secret", _hide_small_route, "and only smaller ones arrive"),
    Fault("masquerade between pods", _masquerade, "changes the source of the packet to", "n2"),
    Fault("firewall there drops one port", _firewall_there, "chain ip wall f of n2 drops", "n2"),
    Fault("two nodes have one address", claim_address, "all claim the address", "n3"),
    Fault("other node is gone", _cut_off, "n2 is unreachable", "n2"),
]
