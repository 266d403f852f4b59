"""Runs in the pods of `kubectl weave check`. They get it as text, so any release's image will do.

`serve NAME [GROUP]` answers with its name. `ask SECONDS` tries the probes on its standard input,
also in an agent. `api` prints the address and port of the API server.
"""

from __future__ import annotations

import contextlib
import json
import os
import socket
import ssl
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

# In the end, a policy allows only the first port.
OPEN, DENIED = 28080, 28081
NO_DNS = "the kubelet names no cluster DNS"
_ANSWER_S = 2.0


def _family(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def _serve(name: str, group: str = "") -> None:
    def greet(listener: socket.socket) -> None:
        while True:
            with contextlib.suppress(OSError), listener.accept()[0] as client:
                client.sendall(name.encode())

    has_both = socket.has_dualstack_ipv6()
    family = socket.AF_INET6 if has_both else socket.AF_INET
    for port in (OPEN, DENIED):
        listener = socket.create_server(("", port), family=family, dualstack_ipv6=has_both)
        threading.Thread(target=greet, args=(listener,), daemon=True).start()
    echo = socket.socket(family, socket.SOCK_DGRAM)
    echo.bind(("", OPEN))
    if group:
        request = socket.inet_pton(_family(group), group) + bytes(4)
        if ":" in group:
            echo.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_JOIN_GROUP, request)
        else:
            echo.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, request)
    while True:
        with contextlib.suppress(OSError):
            data, sender = echo.recvfrom(1 << 16)
            if data.strip() == name.encode():
                echo.sendto(data, sender)


def _connect(address: str, port: int, name: str) -> str:
    """Without a name, any other pod may answer."""
    with socket.create_connection((address, port), _ANSWER_S) as server:
        found = server.recv(100).decode(errors="replace")
    is_right = found == name if name else found not in ("", socket.gethostname())
    return "" if is_right else f"the answer came from {found!r}"


def _open(address: str, port: int, _name: str) -> str:
    socket.create_connection((address, port), _ANSWER_S).close()
    return ""


def _handshake(address: str, port: int, _name: str) -> str:
    """The certificate needs large packets. Nothing is sent that its owner must not see."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with socket.create_connection((address, port), _ANSWER_S) as server:
        context.wrap_socket(server).close()
    return ""


def _blocked(address: str, port: int, _name: str) -> str:
    try:
        socket.create_connection((address, port), _ANSWER_S).close()
    except OSError:
        return ""
    return "the connection passes, although the policy does not allow it"


def _datagram(address: str, port: int, name: str) -> str:
    with socket.socket(_family(address), socket.SOCK_DGRAM) as client:
        client.settimeout(_ANSWER_S)
        client.sendto(name.encode(), (address, port))
        return "" if client.recv(1 << 16) == name.encode() else "the datagram came back changed"


def _full(address: str, port: int, name: str) -> str:
    mtu = int(Path("/sys/class/net/eth0/mtu").read_text())
    headers = 48 if ":" in address else 28
    return _datagram(address, port, name.ljust(mtu - headers))


def _resolve(name: str, port: int, address: str) -> str:
    settings = Path("/etc/resolv.conf").read_text().split()
    domain = next((word for word in settings if word.startswith("svc.")), "").rstrip(".")
    if not domain:
        return NO_DNS
    try:
        found = socket.getaddrinfo(f"{name}.{domain}.", port, _family(address))[0][4][0]
    except OSError as error:
        found = str(error.strerror)
    server = settings[settings.index("nameserver") + 1]
    return "" if found == address else f"got '{found}' instead of {address}, server {server}"


_KINDS: dict[str, Callable[[str, int, str], str]] = {
    "tcp": _connect,
    "open": _open,
    "tls": _handshake,
    "blocked": _blocked,
    "udp": _datagram,
    "full": _full,
    "dns": _resolve,
}


def _attempt(kind: str, address: str, port: int, expected: str) -> str:
    """The fault, or nothing. New pods, Services, groups and policies take a moment."""
    end = time.monotonic() + float(sys.argv[2])
    while True:
        try:
            fault = _KINDS[kind](address, port, expected)
        except OSError as error:
            fault = error.strerror or "no answer"
        if fault in ("", NO_DNS) or time.monotonic() > end:
            return fault
        time.sleep(0.2)


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        _serve(*sys.argv[2:])
    if sys.argv[1] == "api":
        print(os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"])
        sys.exit()
    with ThreadPoolExecutor(64) as pool:
        print(json.dumps(list(pool.map(lambda each: _attempt(*each), json.load(sys.stdin)))))
