"""Forged packets of an attacker, and foreign rules that redirect packets."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Self

from tests.kernel import packets
from tests.kernel.cluster import Node
from tests.kernel.namespaces import Netns, join, netns
from weave_router.core import naming

PORT = 8080
TUNNEL_PORT = 6784


def dnat(to: str, hook: str, match: str, *, masquerade: str = "", family: str = "ip") -> str:
    """Rules like those of kube-proxy for a Service with one endpoint."""
    priority = "dstnat" if hook == "prerouting" else "-100"
    return f"""table {family} services {{
        chain {hook}_nat {{
            type nat hook {hook} priority {priority};
            {match} dnat to {to}
        }}
        chain postrouting_nat {{
            type nat hook postrouting priority 99;
            {masquerade}
        }}
    }}"""


@contextlib.contextmanager
def other_container(node: Node) -> Iterator[Netns]:
    """A container of another network. Its runtime masquerades its packets."""
    node.foreign(
        "table ip others { chain out { type nat hook postrouting priority 100; "
        "ip saddr 172.17.0.0/16 masquerade; } ; }"
    )
    with netns("container") as container:
        join(node.netns, container, "others0", "eth0")
        node.netns.run("ip", "addr", "add", "172.17.0.1/16", "dev", "others0")
        container.run("ip", "addr", "add", "172.17.0.2/16", "dev", "eth0")
        container.run("ip", "route", "add", "default", "via", "172.17.0.1")
        yield container


def arrives_by_tunnel(
    node: Node, sender: Netns, inner_source: str, *, address: str = "", port: int = TUNNEL_PORT
) -> bool:
    """Whether a forged VXLAN packet from `sender` reaches a pod of the node."""
    with Forger(sender) as forger:
        return forger.arrives(node, inner_source, address or node.underlay, port)


class Forger:
    """Sends VXLAN packets through one socket during a `with` block, so all
    belong to one connection."""

    def __init__(self, space: Netns) -> None:
        self._space = space
        self._stack = contextlib.ExitStack()

    def __enter__(self) -> Self:
        self._socket = self._stack.enter_context(packets.udp_socket(self._space))
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def arrives(self, node: Node, inner_source: str, address: str, port: int) -> bool:
        """Whether a packet to this address leaves the tunnel of the node and reaches a pod."""
        target = node.pods[0] if node.pods[0].netns != self._space else node.pods[1]
        inner = packets.frame(
            b"\x02\0\0\0\0\x55",
            naming.tunnel_mac(node.name),
            packets.udp_packet(inner_source, target.ip, PORT, b"out of the tunnel"),
        )
        with packets.udp_socket(target.netns, PORT) as listener:
            self._socket.sendto(packets.vxlan(inner), (address, port))
            return packets.received(listener) is not None
