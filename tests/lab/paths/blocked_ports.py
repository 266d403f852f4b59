"""A firewall between two nodes of a lab that leaves only the spare port open."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

from tests.debian_kernel.underlay import TUNNEL_PORTS, firewall
from tests.lab.encryption.encrypted_lab import PATIENCE_S, router_of, wire
from tests.waiting import wait_until
from weave.router.v1 import router_pb2
from weave_lab import Lab, Node


@contextmanager
def blocked(lab: Lab, one: Node, other: Node) -> Iterator[Callable[[], None]]:
    """Blocks the usual ports in both directions. The result opens them before the block ends."""
    ends = f"{{ {one.name}, {other.name} }}"
    with ExitStack() as stack:
        stack.enter_context(firewall(wire(lab), f"iifname {ends} oifname {ends} {TUNNEL_PORTS}"))
        yield stack.close


def port_to(node: Node, peer: Node) -> int:
    """The UDP port of the path to a peer, as the router names it. 0: it is not established."""
    with router_of(node) as router:
        status = router.GetStatus(router_pb2.GetStatusRequest(), wait_for_ready=True)
    paths = (path for path in status.paths if path.underlay_address == peer.address)
    return next((p.udp_port for p in paths if p.state == router_pb2.PATH_STATE_ESTABLISHED), 0)


def wait_for_port(one: Node, other: Node, port: int) -> None:
    """Returns when both routers name this port, and the pods `a` of the nodes reach each other."""
    ping = ["ping", "-n", "-c1", "-W1", other.pod("a").address]

    def holds() -> bool:
        is_named = port_to(one, other) == port == port_to(other, one)
        return is_named and one.pod("a").exec(ping).returncode == 0

    wait_until(holds, PATIENCE_S)
