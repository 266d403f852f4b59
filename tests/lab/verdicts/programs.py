"""Servers, sidecar proxies and clients in the pods of a lab, as threads of this process."""

from __future__ import annotations

import contextlib
import socket
import struct
import threading
from collections.abc import Callable, Iterator

from tests.lab.spaces import inside
from weave_lab import Pod
from weave_lab.command import SLOWNESS

# What a client gets if no server greets it. A proxy tells it the same.
REFUSED, SILENT = "refused", "silent"
REDIRECT, TPROXY = "redirect", "tproxy"
_OUTBOUND, _INBOUND = 15001, 15006
# Of the proxy's own connections, and of packets that are routed to it.
_OWN_MARK, _DIVERTED = 1337, 7
# linux/netfilter_ipv4.h and linux/in6.h
_ORIGINAL_DESTINATION, _IPV6_TRANSPARENT = 80, 75
# The kernels answer without any program, and repeat a first packet after a second.
_CONNECT_S, _GREETING_S = 0.5 * SLOWNESS, 20


def call(pod: Pod, address: str, port: int) -> str:
    """The name of the pod whose server greets, REFUSED or SILENT."""
    return inside(pod).call(lambda: _call(address, port))


def server(pod: Pod, port: int) -> contextlib.AbstractContextManager[None]:
    """Greets each client with the name of the pod."""
    return _listening(pod, port, lambda _: pod.name)


@contextlib.contextmanager
def sidecar(pod: Pod, outbound: str = "", inbound: str = "") -> Iterator[None]:
    """A proxy, and rules that lead TCP to it with REDIRECT or TPROXY. They end with the pod."""
    of_program = f"ct direction original meta mark != {_OWN_MARK}"
    rules = {
        "output nat": [f"{of_program} redirect to {_OUTBOUND}"] * (outbound == REDIRECT),
        "output route": [f"{of_program} meta mark set {_DIVERTED}"] * (outbound == TPROXY),
        "prerouting nat": [f'iif != "lo" redirect to {_INBOUND}'] * (inbound == REDIRECT),
        "prerouting filter": [
            *[f"meta mark {_DIVERTED} tproxy to :{_OUTBOUND}"] * (outbound == TPROXY),
            *[f'iif != "lo" ct direction original tproxy to :{_INBOUND}'] * (inbound == TPROXY),
        ],
    }
    chains = "".join(
        f"chain {hook}_{kind} {{ type {kind} hook {hook} priority -100;"
        f" {''.join(f'meta l4proto tcp {rule}; ' for rule in listed)} }}; "
        for place, listed in rules.items()
        for hook, kind in [place.split()]
        if listed
    )
    script = ["ip link set lo up", f"nft 'table inet mesh {{ {chains} }}'"]
    for family in ("-4", "-6") if outbound == TPROXY else ():
        script.append(f"ip {family} rule add fwmark {_DIVERTED} table 100 priority 1")
        script.append(f"ip {family} route add local default dev lo table 100")
    inside(pod).run("sh", "-ec", "\n".join(script))

    def forward(client: socket.socket) -> str:
        return _call(*_asked(client, outbound), _OWN_MARK)

    def deliver(client: socket.socket) -> str:
        return _call("127.0.0.1", _asked(client, inbound)[1], _OWN_MARK)

    with _listening(pod, _OUTBOUND, forward), _listening(pod, _INBOUND, deliver):
        yield


def _asked(client: socket.socket, way: str) -> tuple[str, int]:
    """Where a client of the proxy wanted to go."""
    address, port, *_ = client.getsockname()
    is_ipv4 = "." in address
    if way == TPROXY:
        return address.removeprefix("::ffff:"), port
    level = socket.SOL_IP if is_ipv4 else socket.IPPROTO_IPV6
    raw = client.getsockopt(level, _ORIGINAL_DESTINATION, 28)
    port, packed = struct.unpack_from("!2xH4s" if is_ipv4 else "!2xH4x16s", raw)
    return socket.inet_ntop(socket.AF_INET if is_ipv4 else socket.AF_INET6, packed), port


def _call(address: str, port: int, mark: int = 0) -> str:
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as line:
        line.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
        line.settimeout(_CONNECT_S)
        try:
            line.connect((address, port))
        except ConnectionRefusedError:
            return REFUSED
        except TimeoutError:
            return SILENT
        line.settimeout(_GREETING_S)
        return line.recv(100).decode()


@contextlib.contextmanager
def _listening(pod: Pod, port: int, greeting: Callable[[socket.socket], str]) -> Iterator[None]:
    def greet(client: socket.socket) -> None:
        with client, contextlib.suppress(OSError):
            client.sendall(greeting(client).encode())

    def accept(listener: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=greet, args=(listener.accept()[0],)).start()

    def start() -> tuple[socket.socket, threading.Thread]:
        """A thread inherits the namespace."""
        made = socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)
        made.setsockopt(socket.IPPROTO_IPV6, _IPV6_TRANSPARENT, 1)
        thread = threading.Thread(target=accept, args=(made,))
        thread.start()
        return made, thread

    listener, thread = inside(pod).call(start)
    with listener:
        try:
            yield
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()
