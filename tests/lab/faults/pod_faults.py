"""Faults inside the two pods."""

from __future__ import annotations

from tests.lab.faults.fault import Cause, Fault
from tests.lab.faults.scene import PORT, Scene


def _source(script: str) -> Cause:
    return lambda scene: scene.run(scene.source, script)


def _target(script: str) -> Cause:
    return lambda scene: scene.run(scene.target, script)


def _output_closed(scene: Scene) -> None:
    """Only a connection of the pod itself shows this."""
    scene.is_live = True
    scene.run(scene.source, f"iptables-nft -A OUTPUT -p tcp --dport {PORT} -j REJECT")


def _hang(scene: Scene) -> None:
    """One connection waits, and the queue has no more room."""
    scene.silence()
    scene.listen(backlog=0)
    while scene.connects():
        pass


def _listen_elsewhere(address: str, port: int, kind: str = "TCP") -> Cause:
    def cause(scene: Scene) -> None:
        scene.silence()
        scene.listen(address, port=port, kind=kind)

    return cause


FAULTS = [
    Fault(
        "source interface down", _source("ip link set eth0 down"), "interface eth0 of default/web"
    ),
    Fault(
        "target interface down", _target("ip link set eth0 down"), "interface eth0 of default/db"
    ),
    Fault("target lost its address", _target("ip addr flush dev eth0"), "has lost the address"),
    Fault("no default route", _source("ip route del default"), "there is no route"),
    Fault("answers have no route", _target("ip route del default"), "there is no route"),
    Fault(
        "blackhole in the source", _source("ip route add blackhole 10.32.0.0/12"), "blackhole route"
    ),
    Fault(
        "route through another interface",
        _source(
            "ip link add other type veth peer name end; ip link set other up; ip link set end up;"
            "ip addr add 192.168.7.1/24 dev other; ip route add 10.32.0.0/12 via 192.168.7.2"
        ),
        "through other, not eth0",
    ),
    Fault(
        "wrong source address",
        _source(
            "ip addr add 192.168.7.1/32 dev lo;"
            "ip route change default via 169.254.1.1 dev eth0 onlink src 192.168.7.1"
        ),
        "send from 192.168.7.1",
    ),
    Fault(
        "wrong gateway address",
        _source("ip neigh replace 169.254.1.1 lladdr 02:00:00:00:00:09 dev eth0 nud permanent"),
        "wrong hardware address",
    ),
    Fault("nothing listens", Scene.silence, f"nothing listens on TCP {PORT}"),
    Fault("another port", _listen_elsewhere("0.0.0.0", 9999), f"nothing listens on TCP {PORT}"),
    Fault("UDP only", _listen_elsewhere("0.0.0.0", PORT, "UDP"), f"nothing listens on TCP {PORT}"),
    Fault("loopback only", _listen_elsewhere("127.0.0.1", PORT), "only listens on 127.0.0.1"),
    Fault(
        "firewall in the pod",
        _target(f"iptables-nft -A INPUT -p tcp --dport {PORT} -j DROP"),
        "does not answer this node",
    ),
    Fault("firewall in the source", _output_closed, "itself refuses the connection"),
    Fault("program hangs", _hang, "accepts no connections"),
]
