"""What it costs to read a WireGuard device with many peers: our codec, and pyroute2.

The router reads the whole device regularly, because the kernel reports no handshake. pyroute2
writes the messages here, so the kernel needs no WireGuard.
"""

from __future__ import annotations

import base64
import socket
import time
from collections.abc import Callable

from pyroute2.netlink.generic.wireguard import wgmsg

from bench.figures import Row, ms
from bench.plugin import BenchError
from weave_netlink import wire, wireguard

# The period of the router while nothing changes.
_READ_S = 10
# The kernel divides its answer in a similar way.
_PEERS_A_MESSAGE = 100
_RANGES = 3
_RUNS = 3


def rows(peers: int) -> list[Row]:
    """The CPU time for the keys and address ranges of all peers. Raises BenchError."""
    messages = [
        _message(range(first, min(first + _PEERS_A_MESSAGE, peers)))
        for first in range(0, peers, _PEERS_A_MESSAGE)
    ]
    ours, theirs = (_seconds(read, messages, peers) for read in (_by_codec, _by_pyroute2))
    measure = f"read a device with {peers:,} peers, against pyroute2"
    share = f"share of a core for that with pyroute2, every {_READ_S} s"
    return [
        Row(measure, ms(ours), ms(theirs), ours / theirs),
        Row(share, "", ms(theirs), theirs / _READ_S * 100, unit=" %"),
    ]


def _seconds(read: Callable[[list[bytes]], int], messages: list[bytes], peers: int) -> float:
    times = []
    for _ in range(_RUNS):
        began = time.thread_time()
        if (found := read(messages)) != peers * _RANGES:
            raise BenchError(f"{read.__name__} has read {found} ranges of {peers} peers")
        times.append(time.thread_time() - began)
    return min(times)


def _by_codec(messages: list[bytes]) -> int:
    device = wireguard.decode(part for each in messages for part in wire.split_messages(each))
    return sum(len(peer.ranges) for peer in device.peers.values())


def _by_pyroute2(messages: list[bytes]) -> int:
    ranges = 0
    for each in messages:
        message = wgmsg(each)
        message.decode()
        for peer in message.get_attr("WGDEVICE_A_PEERS"):
            peer.get_attr("WGPEER_A_PUBLIC_KEY")
            ranges += len({one["addr"] for one in peer.get_attr("WGPEER_A_ALLOWEDIPS")})
    return ranges


def _message(numbers: range) -> bytes:
    message = wgmsg()
    message["attrs"] = [["WGDEVICE_A_PEERS", [{"attrs": _peer(each)} for each in numbers]]]
    message.encode()
    return bytes(message.data)


def _peer(number: int) -> list[list[object]]:
    ranges = [
        {
            "attrs": [
                ["WGALLOWEDIP_A_FAMILY", socket.AF_INET],
                ["WGALLOWEDIP_A_IPADDR", bytes([10, each]) + number.to_bytes(2, "big")],
                ["WGALLOWEDIP_A_CIDR_MASK", 32],
            ]
        }
        for each in range(_RANGES)
    ]
    return [
        ["WGPEER_A_PUBLIC_KEY", base64.b64encode(number.to_bytes(32, "big"))],
        ["WGPEER_A_ENDPOINT", {"addr": "192.0.2.1", "port": 6785}],
        ["WGPEER_A_ALLOWEDIPS", ranges],
    ]
