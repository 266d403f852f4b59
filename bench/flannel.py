"""The data path of flannel with its default manifest, made by hand, and weave-net beside it.

Pods are ports of a bridge whose packets pass iptables (`br_netfilter`). A VXLAN leads to the other
node. The rules are those of flannel 0.28 with `--ip-masq`. It enforces no policy.
"""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Callable, Iterator
from dataclasses import replace

from bench import handmade, settings, throughput
from bench.connections import compare_connections
from bench.figures import Row
from bench.throughput import Way
from bench.web_server import compare_requests
from tests.kernel.namespaces import Netns, join, netns

PODS = "10.244.0.0/16"
SYSCTLS = "net.ipv4.ip_forward=1", "net.bridge.bridge-nf-call-iptables=1"
_UNDERLAY = "10.98.0"
_SETTINGS = "default values", "`fastPath`"
_NODE = """
ip link add flannel.1 address 0e:00:00:00:00:0{own} mtu {mtu} type vxlan id 1 \
    local {underlay}.{own} dev eth0 dstport 8472 nolearning udpcsum
ip address add 10.244.{own}.0/32 dev flannel.1
ip link set flannel.1 up
ip neighbour add 10.244.{other}.0 lladdr 0e:00:00:00:00:0{other} dev flannel.1 nud permanent
bridge fdb add 0e:00:00:00:00:0{other} dev flannel.1 dst {underlay}.{other} self permanent
ip route add 10.244.{other}.0/24 via 10.244.{other}.0 dev flannel.1 onlink

iptables -N FLANNEL-FWD
iptables -A FORWARD -j FLANNEL-FWD
iptables -A FLANNEL-FWD -s {pods} -j ACCEPT
iptables -A FLANNEL-FWD -d {pods} -j ACCEPT
iptables -t nat -N FLANNEL-POSTRTG
iptables -t nat -A POSTROUTING -j FLANNEL-POSTRTG
iptables -t nat -A FLANNEL-POSTRTG -m mark --mark 0x4000/0x4000 -j RETURN
iptables -t nat -A FLANNEL-POSTRTG -s 10.244.{own}.0/24 -d {pods} -j RETURN
iptables -t nat -A FLANNEL-POSTRTG -s {pods} -d 10.244.{own}.0/24 -j RETURN
iptables -t nat -A FLANNEL-POSTRTG ! -s {pods} -d 10.244.{own}.0/24 -j RETURN
iptables -t nat -A FLANNEL-POSTRTG -s {pods} ! -d 224.0.0.0/4 -j MASQUERADE --random-fully
iptables -t nat -A FLANNEL-POSTRTG ! -s {pods} -d {pods} -j MASQUERADE --random-fully
"""
_BRIDGE = """
ip link add cni0 up mtu {mtu} type bridge
ip address add 10.244.{own}.1/24 dev cni0
ip link add pod up mtu {mtu} master cni0 type veth peer name eth0 mtu {mtu} netns {pod}
bridge link set dev pod hairpin on
"""
_POD = """
ip address add 10.244.{own}.2/24 dev eth0
ip link set eth0 up
ip route add {pods} via 10.244.{own}.1
ip route add default via 10.244.{own}.1
"""


def rows(rounds: int, tell: Callable[[str], None]) -> list[Row]:
    """Compares a connection that a policy allows, without and with the fast path."""
    found = []
    for name in _SETTINGS:
        tell(name)
        with settings.between_pods(settings.SETTINGS[name]) as (ours, mtu), by_hand(mtu) as theirs:
            found += compare(f"with {name}", ours, theirs, rounds, tell)
            mine, other = (replace(way, service=settings.SERVICE) for way in (ours, theirs))
            found += compare_requests(
                f"nginx behind a Service with {name}", mine, other, 2 * rounds
            )
    return found


def compare(
    what: str, ours: Way, theirs: Way, rounds: int, tell: Callable[[str], None]
) -> list[Row]:
    """Each figure is a ratio of rates, so above 1 `ours` is faster."""
    rounds *= settings.SHORTER
    found = throughput.compare(f"TCP {what}", ours, theirs, rounds, tell)
    found.append(round_trips(f"round trips {what}", ours, theirs, rounds, tell))
    found += compare_connections(f"new connections {what}", ours, theirs, rounds // 2, 0)
    return [replace(row, floor=None) for row in found]


def round_trips(
    measure: str, ours: Way, theirs: Way, rounds: int, tell: Callable[[str], None]
) -> Row:
    """The ratio of their rates, and not of their times."""
    (times,) = throughput.compare_turns(measure, ours, theirs, rounds, tell, 0)
    assert times.spread
    low, high = times.spread
    return replace(times, figure=1 / times.figure, spread=(1 / high, 1 / low))


def node_commands(own: int, underlay: str, mtu: int) -> list[list[str]]:
    """What flanneld does on node 1 or 2. `underlay` is their /24 without the last byte."""
    return _commands(_NODE, own=own, other=3 - own, underlay=underlay, mtu=mtu)


def _commands(text: str, **values: object) -> list[list[str]]:
    return [shlex.split(line) for line in text.format(pods=PODS, **values).splitlines() if line]


@contextlib.contextmanager
def by_hand(mtu: int) -> Iterator[Way]:
    """The path from a pod of one such node to a pod of the other."""
    with machines() as made:
        for own, (node, pod) in enumerate(made, 1):
            bridge = _commands(_BRIDGE, own=own, mtu=mtu, pod=pod.name)
            for command in node_commands(own, _UNDERLAY, mtu) + bridge:
                node.run(*command)
            for command in _commands(_POD, own=own):
                pod.run(*command)
        (node, client), (_, server) = made
        settings.add_service(node.command(), "10.244.2.2")
        yield Way("flannel's data path", server.command(), client.command(), "10.244.2.2")


@contextlib.contextmanager
def machines() -> Iterator[list[tuple[Netns, Netns]]]:
    """Two nodes with the sysctls that flannel requires, and an empty namespace for a pod of each.
    Their underlay is that of the lab: a bridge in its own namespace."""
    with contextlib.ExitStack() as stack:
        wire, *others = (stack.enter_context(netns("flannel")) for _ in range(5))
        wire.run(*shlex.split("ip link add wire up type bridge forward_delay 0 mcast_snooping 0"))
        handmade.make_bare(wire.name)
        nodes, pods = others[:2], others[2:]
        for number, node in enumerate(nodes, 1):
            join(wire, node, f"n{number}", "eth0")
            wire.run("ip", "link", "set", f"n{number}", "master", "wire")
            node.run("ip", "address", "add", f"{_UNDERLAY}.{number}/24", "dev", "eth0")
            node.run("sysctl", *SYSCTLS)
        yield list(zip(nodes, pods, strict=True))
