"""Two nodes with a routed VXLAN and one masquerade rule, made by hand. This is as
fast as the kernel can be.

They use the same underlay as the lab (a bridge in its own namespace) and routed veth pairs. Each
peer has one static neighbour entry and one forwarding entry. There are no filters, sets or checks.
"""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from bench.throughput import Way

PREFIX = "weave-bench-vx"
WIRE = f"{PREFIX}-wire"
UNDERLAY = "10.98.0"
PODS = "10.251"
GATEWAY = "169.254.1.1"
VNI = 42
MTU = 1450
# The addresses of the WireGuard devices.
INSIDE = "10.97.0"
_PORT = 6785
# IP, UDP, VXLAN and the inner Ethernet header.
_TUNNEL_BYTES = 50
_MASQUERADE = f"""
table ip bench {{
    chain postrouting {{
        type nat hook postrouting priority 100
        ip saddr {PODS}.0.0/16 ip daddr != {PODS}.0.0/16 masquerade
    }}
}}
"""


@contextlib.contextmanager
def vxlan(mtu: int = MTU) -> Iterator[Way]:
    """The path from a pod of one such node to a pod of the other."""
    names = [WIRE, *(_node(n) for n in (1, 2)), *(_pod(n) for n in (1, 2))]
    try:
        for name in names:
            _ip("netns", "add", name)
            _ip("-n", name, "link", "set", "lo", "up")
        _batch(
            WIRE, "link add wire type bridge forward_delay 0 mcast_snooping 0", "link set wire up"
        )
        make_bare(WIRE)
        for number in (1, 2):
            _make(number, 3 - number, mtu)
        yield Way(
            "routed kernel VXLAN with one masquerade rule",
            _enter(_pod(2)),
            _enter(_pod(1)),
            _pod_address(2),
        )
    finally:
        # wireguard-go keeps its namespace until its device is gone.
        for number in (1, 2):
            command = ["ip", "-n", _node(number), "link", "del", f"wg{number}"]
            subprocess.run(command, check=False, capture_output=True)
        for name in names:
            subprocess.run(["ip", "netns", "del", name], check=False, capture_output=True)


@contextlib.contextmanager
def routes(mtu: int) -> Iterator[Way]:
    """The nodes of `vxlan`, with routes over the underlay in place of the tunnel."""
    with vxlan(mtu) as way:
        for number, other in ((1, 2), (2, 1)):
            route = f"route add {PODS}.{other}.0/24 via {UNDERLAY}.{other}"
            _batch(_node(number), "link del vx", route)
        yield replace(way, name="routes without a tunnel, with one masquerade rule")


@contextlib.contextmanager
def underlay(mtu: int = MTU) -> Iterator[Way]:
    """Two hosts on the bridge of `vxlan`, which must exist. They have no pod, tunnel or rule. So
    their packets take only the part of the path that each pod network needs."""
    hosts = {number: _node(number) for number in (3, 4)}
    try:
        for number, host in hosts.items():
            _ip("netns", "add", host)
            _plug(number)
            _batch(host, f"link set eth0 mtu {mtu}")
        yield Way("the bare underlay", _enter(hosts[4]), _enter(hosts[3]), f"{UNDERLAY}.4")
    finally:
        for host in hosts.values():
            subprocess.run(["ip", "netns", "del", host], check=False, capture_output=True)


@contextlib.contextmanager
def flooded(members: int) -> Iterator[list[list[str]]]:
    """A bridge on both nodes of `vxlan`, which must exist, and a VXLAN that floods between them.
    Yields how to enter one pod of the first node, and `members` pods of the second."""
    pods = [f"{PREFIX}-member{number}" for number in range(members + 1)]
    try:
        for number in (1, 2):
            _batch(
                _node(number),
                "link add flat up type bridge forward_delay 0 mcast_snooping 0",
                f"link add flood up master flat type vxlan id {VNI + 1} dstport 4790"
                f" remote {UNDERLAY}.{3 - number}",
            )
            make_bare(_node(number))
        for number, pod in enumerate(pods):
            _ip("netns", "add", pod)
            link = f"link add m{number} up master flat type veth peer name eth0 netns {pod}"
            _batch(_node(2 if number else 1), link)
            address = f"addr add {PODS}.9.{number + 1}/24 dev eth0"
            _batch(pod, address, "link set eth0 up", "route add default dev eth0")
        yield list(map(_enter, pods))
    finally:
        for pod in pods:
            subprocess.run(["ip", "netns", "del", pod], check=False, capture_output=True)


def encrypt(mtu: int, wireguard_go: Path | None = None) -> None:
    """Leads the tunnels of both nodes into WireGuard. Needs the command `wg`.

    `wireguard_go`: the program that does the work of the kernel. It ends with its device.
    """
    keys = {number: _run("wg", "genkey") for number in (1, 2)}
    for number, other in ((1, 2), (2, 1)):
        node = _node(number)
        # The program has a socket for each device, with its name in a folder of the machine.
        device = f"wg{number}"
        if wireguard_go is None:
            _batch(node, f"link add {device} type wireguard")
        else:
            _run(*_enter(node), str(wireguard_go), device)
        _batch(
            node,
            f"link set {device} mtu {mtu + _TUNNEL_BYTES}",
            f"addr add {INSIDE}.{number}/24 dev {device}",
            f"link set {device} up",
        )
        peer = ["peer", _run("wg", "pubkey", stdin=keys[other]).strip()]
        peer += ["allowed-ips", f"{INSIDE}.{other}/32", "endpoint", f"{UNDERLAY}.{other}:{_PORT}"]
        own = ["private-key", "/proc/self/fd/0", "listen-port", str(_PORT)]
        _run(*_enter(node), "wg", "set", device, *own, *peer, stdin=keys[number])
        _send_to(number, other, f"{INSIDE}.{other}")


def make_bare(wire: str) -> None:
    """Removes what a real network between nodes does not have: the rules of a lab that can cut
    nodes off, and the way of bridged packets through rules and connection tracking."""
    _run(*_enter(wire), "nft", "flush", "ruleset")
    for family in ("iptables", "ip6tables"):
        # Without br_netfilter there is no such setting.
        _run(*_enter(wire), "sysctl", "-qew", f"net.bridge.bridge-nf-call-{family}=0")


def _plug(number: int) -> None:
    _batch(
        WIRE,
        f"link add n{number} type veth peer name eth0 netns {_node(number)}",
        f"link set n{number} master wire up",
    )
    _batch(_node(number), f"addr add {UNDERLAY}.{number}/24 dev eth0", "link set eth0 up")


def _make(number: int, other: int, mtu: int) -> None:
    node, pod = _node(number), _pod(number)
    _plug(number)
    _batch(
        node,
        f"link add vx address {_mac(number)} mtu {mtu} type vxlan id {VNI} dstport 4789"
        " nolearning df set ttl 64",
        f"addr add {PODS}.{number}.0/32 dev vx",
        "link set vx up",
        f"neigh add {UNDERLAY}.{other} lladdr {_mac(other)} dev vx nud permanent",
        f"route add {PODS}.{other}.0/24 via {UNDERLAY}.{other} dev vx onlink",
        f"link add pod mtu {mtu} type veth peer name eth0 mtu {mtu} netns {pod}",
        "link set pod up",
        f"addr add {GATEWAY}/32 dev pod",
        f"route add {_pod_address(number)} dev pod",
    )
    _send_to(number, other, f"{UNDERLAY}.{other}")
    _batch(
        pod,
        f"addr add {_pod_address(number)}/32 dev eth0",
        "link set eth0 up",
        f"route add {GATEWAY} dev eth0 scope link",
        f"route add default via {GATEWAY}",
    )
    _run(*_enter(node), "sysctl", "-qw", "net.ipv4.ip_forward=1")
    _run(*_enter(node), "nft", "-f", "-", stdin=_MASQUERADE)


def _send_to(number: int, other: int, end: str) -> None:
    """Names the tunnel end of the other node."""
    entry = ["fdb", "replace", _mac(other), "dev", "vx", "dst", end, "self", "permanent"]
    _run("bridge", "-n", _node(number), *entry)


def _node(number: int) -> str:
    return f"{PREFIX}{number}"


def _pod(number: int) -> str:
    return f"{PREFIX}{number}-pod"


def _pod_address(number: int) -> str:
    return f"{PODS}.{number}.2"


def _mac(number: int) -> str:
    return f"0e:00:00:00:00:0{number}"


def _enter(netns: str) -> list[str]:
    return ["nsenter", f"--net=/run/netns/{netns}", "--"]


def _batch(netns: str, *commands: str) -> None:
    _run("ip", "-n", netns, "-batch", "-", stdin="\n".join(commands) + "\n")


def _ip(*argv: str) -> None:
    _run("ip", *argv)


def _run(*argv: str, stdin: str = "") -> str:
    done = subprocess.run(
        argv, input=stdin, text=True, stdout=subprocess.PIPE, check=True, timeout=30
    )
    return done.stdout
