"""Real handshakes and packets of WireGuard over a TCP path and back to UDP, without privileges."""

from __future__ import annotations

import time
from dataclasses import replace

import pytest

from services.gossip.tests.tcp_path.nodes import joined
from services.sleeve.tests.packets import NO_OFFLOAD, udp
from tests.sleeve.test_router import NAME, Node, as_tunnel, nodes
from tests.waiting import wait_until
from weave_gossip.network.tcp_path import trial
from weave_gossip.network.tcp_path.orders import Event, read_event, write_end
from weave_model.prefix import Prefix, format_address
from weave_router.core.planner.underlay_search import SILENCE_S, TcpPath
from weave_router.core.planner.wireguard import Found, Tunnel
from weave_router.core.rules.closed_ports import wireguard_port

__all__ = ["nodes"]


def address(node: Node) -> tuple[str, int]:
    return format_address(node.host.family, node.host.address), wireguard_port(0)


def without_udp(tunnel: Tunnel) -> Tunnel:
    """No datagram arrives at this address."""
    return replace(tunnel, underlay=(Prefix.parse("127.0.0.3"),))


def found_later(node: Node, tunnel: Tunnel, seconds: float) -> Found:
    return node.devices.arrange(NAME, [tunnel], time.time() + seconds)


def arrives(source: Node, target: Node, text: bytes) -> bool:
    """Like `passes`, for packets that may be lost."""
    target.opener.tun.settimeout(0.1)
    sender, receiver = (str(node.block).replace("0/16", "1") for node in (source, target))
    packet = udp(sender, receiver, text)
    source.opener.tun.send(NO_OFFLOAD + packet)
    try:
        while target.opener.tun.recv(1 << 16)[10:] != packet:
            pass
    except TimeoutError:
        return False
    return True


@pytest.mark.slow
def test_wireguard_takes_tcp_and_goes_back_to_udp(
    nodes: tuple[Node, Node], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(trial, "PAUSE_S", 0.0)
    a, b = nodes
    wait_until(lambda: a.arrange() is not None and b.arrange() is not None)
    to_a, to_b = as_tunnel(a), replace(as_tunnel(b), waits=False)
    with joined(address(a), address(b)) as (near, _):
        b.arrange(replace(without_udp(to_a), waits=True))
        tcp = TcpPath(near.path[1])
        tried = [
            found_later(a, replace(without_udp(to_b), tcp=tcp), turn * (SILENCE_S + 1))
            for turn in range(5)
        ]
        assert [bool(each.by_tcp) for each in tried] == [False] * 4 + [True]

        # The process may not know its peer yet.
        wait_until(lambda: arrives(a, b, b"first"))
        wait_until(lambda: arrives(b, a, b"back over TCP"))
        wait_until(lambda: bool(b.found(without_udp(to_a)).by_tcp))

        # The first handshake has passed over UDP, too.
        assert read_event(near.orders).event is Event.UDP_PASSES
        write_end(near.orders, 1)
        assert read_event(near.orders).event is Event.ENDED
        a.found(replace(to_b, tcp=replace(tcp, is_udp_open=True)))

        # The other node learns the new place from an empty packet. Until then some are lost.
        wait_until(lambda: arrives(b, a, b"back over UDP"))
        wait_until(lambda: arrives(a, b, b"there over UDP"))
        wait_until(lambda: not b.found(to_a).by_tcp)
        assert not a.found(to_b).by_tcp
