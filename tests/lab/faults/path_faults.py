"""Faults between the nodes n1 and n2."""

from __future__ import annotations

from tests.debian_kernel.underlay import ALL_UDP, firewall
from tests.lab.encryption.encrypted_lab import PATIENCE_S, start, wire
from tests.lab.faults.fault import Fault
from tests.lab.faults.node_faults import wall
from tests.lab.faults.route_faults import WITH_FDB
from tests.lab.faults.scene import PORT, Scene
from tests.waiting import wait_until
from weave_lab.services import selected


def refuse(scene: Scene, node: str, match: str, hook: str = "input") -> None:
    """A firewall of a node drops some of its packets."""
    rules = (
        f"table inet shut {{ chain i {{ type filter hook {hook} priority -5; {match} drop; }} ; }}"
    )
    scene.run(scene.lab.node(node), f"nft '{rules}'", undo="nft delete table inet shut")


def _silenced(node: str, hook: str, only: tuple[str, ...] = ()) -> Fault:
    """A firewall of a node drops all ports that a tunnel can take."""
    match = "udp dport 6783-6786"

    def cause(scene: Scene) -> None:
        # On a direct path only IPv6 takes the tunnel.
        scene.use_ipv6()
        refuse(scene, node, match, hook)

    who, way = node.replace("n1", "this node"), "incoming" if hook == "input" else "outgoing"
    blame = f"chain inet shut i of {who} drops an {way} tunnel packet by the rule `{match} drop`"
    return Fault(f"{who} drops {way} tunnel packets", cause, blame, "n2", only=only)


def _blocked_between(scene: Scene) -> None:
    scene.has_disturbed = True
    scene.afterwards.enter_context(firewall(wire(scene.lab), f"oifname n2 {ALL_UDP}", "fault"))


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
    copy.launch("gossip", environment={"WEAVE_UNDERLAY_ADDRESS": address})
    copy.wait_serving(*selected("gossip"), PATIENCE_S)
    scene.afterwards.callback(start, copy)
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
    _silenced("n2", "input"),
    _silenced("n1", "output"),
    _silenced("n2", "output", ("vxlan", "sleeve", "wireguard")),
    _silenced("n1", "input", ("vxlan", "sleeve", "wireguard")),
    Fault(
        "network drops the tunnel", _blocked_between, "but its agent answers", "n2", only=("vxlan",)
    ),
    Fault("too small a route, in secret", _hide_small_route, "and only smaller ones arrive"),
    # On a direct path the connection still works.
    Fault(
        "masquerade between pods",
        _masquerade,
        "changes the source of the packet to",
        "n2",
        only=(*WITH_FDB, "sleeve", "tcp"),
    ),
    Fault("firewall there drops one port", _firewall_there, "chain ip wall f of n2 drops", "n2"),
    Fault("two nodes have one address", claim_address, "all claim the address", "n3"),
    Fault("other node is gone", _cut_off, "n2 is unreachable", "n2"),
]
