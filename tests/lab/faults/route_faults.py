"""Routes, neighbours and addresses that other programs change, on nodes and in pods."""

from __future__ import annotations

from tests.lab.faults.fault import Cause, Fault
from tests.lab.faults.node_faults import device_to
from tests.lab.faults.scene import Scene

_WRONG_MAC = "02:00:00:00:00:09"
# The paths whose packets take a VXLAN device.
WITH_FDB = ("vxlan", "relay", "fallback", "wireguard", "cache")


def _near(script: str, undo: str) -> Cause:
    """`{pod}` stands for the address of the target."""

    def cause(scene: Scene) -> None:
        pod = scene.target.address
        scene.run(scene.near, script.format(pod=pod), undo=undo.format(pod=pod))

    return cause


def _target_link(scene: Scene) -> None:
    scene.run(scene.far, f"ip link set {device_to(scene.target.address)} down")
    scene.is_spoiled = True


def _closed_link(scene: Scene) -> None:
    device = device_to(scene.source.address)
    scene.run(scene.near, f"echo 0 >/proc/sys/net/ipv4/conf/{device}/forwarding")
    scene.is_spoiled = True


def _wrong_neighbour(scene: Scene) -> None:
    pod = scene.target.address
    neighbour = f"{pod} lladdr {_WRONG_MAC} dev {device_to(pod)} nud permanent"
    scene.run(scene.near, f"ip neigh replace {neighbour}")
    scene.is_spoiled = True


def next_hop(scene: Scene) -> tuple[str, str, str]:
    """Device, gateway and MAC address of packets to the target."""
    route = scene.near.exec(["ip", "route", "get", scene.target.address]).stdout.split()
    device, gateway = route[route.index("dev") + 1], route[route.index("via") + 1]
    known = scene.near.exec(["ip", "neigh", "show", gateway, "dev", device]).stdout.split()
    return device, gateway, known[known.index("lladdr") + 1]


def _wrong_tunnel_neighbour(scene: Scene) -> None:
    """Probes of the router do not need this entry."""
    device, gateway, right = next_hop(scene)
    entry = f"ip neigh replace {gateway} dev {device} nud permanent lladdr"
    scene.run(scene.near, f"{entry} {_WRONG_MAC}", undo=f"{entry} {right}")


def _wide_prefix(scene: Scene) -> None:
    """The pod takes all others for neighbours on its link."""
    own = scene.source.address
    scene.run(
        scene.source,
        f"ip addr del {own}/32 dev eth0; ip addr add {own}/12 dev eth0;"
        "ip route replace default via 169.254.1.1 dev eth0 onlink",
    )


def _own_copy(scene: Scene) -> None:
    scene.run(scene.source, f"ip addr add {scene.target.address}/32 dev lo")


def _rule_in_pod(scene: Scene) -> None:
    scene.run(scene.source, f"ip rule add pref 5 to {scene.target.address} unreachable")


FAULTS = [
    Fault(
        "rule of the host without a route",
        _near(
            "ip route add unreachable default table 77; ip rule add pref 5 to {pod} lookup 77",
            "ip rule del pref 5; ip route flush table 77",
        ),
        "a route says that the address is unreachable",
    ),
    Fault(
        "unreachable route to a pod there",
        _near("ip route add unreachable {pod}", "ip route del unreachable {pod}"),
        "a route says that the address is unreachable",
        "n2",
    ),
    Fault(
        "host has the pod's address",
        _near("ip addr add {pod}/32 dev lo", "ip addr del {pod}/32 dev lo"),
        "to lo",
        "n2",
    ),
    Fault("link of the target is down", _target_link, "connection of default/db", "n2"),
    Fault("no forwarding from one link", _closed_link, "does not forward packets of default/web"),
    Fault("wrong neighbour", _wrong_neighbour, f"to the hardware address {_WRONG_MAC}"),
    Fault(
        "wrong neighbour there", _wrong_tunnel_neighbour, "does not reach n2", "n2", only=WITH_FDB
    ),
    Fault("wide prefix in the pod", _wide_prefix, "on its own link"),
    Fault("source has the target's address", _own_copy, "leave the pod through lo", "n2"),
    Fault("rule in the pod", _rule_in_pod, "cannot send to"),
]
