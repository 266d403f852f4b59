"""Runs inside pods and their namespaces: servers, and clients that count what fails.

traffic.py serve
traffic.py ping ADDRESS...      prints those that do not answer an echo request
traffic.py fetch ADDRESS...     prints those that do not answer over HTTP
traffic.py download ADDRESS...  prints those whose large page does not arrive unchanged
traffic.py connect ADDRESS      prints it if no connection opens within a second
traffic.py count ADDRESS        an echo request a millisecond until standard input ends; prints JSON
traffic.py open ADDRESS         a new connection a millisecond; prints when the first one opened
traffic.py hold ADDRESS         the same until standard input ends; prints how many still work then
"""

from __future__ import annotations

import collections
import contextlib
import http.server
import itertools
import json
import random
import select
import socket
import struct
import sys
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

PORT = 8080
_PERIOD_S = 0.001
_LATE_S = 2.0
_ECHO_REQUEST = {socket.AF_INET: 8, socket.AF_INET6: 128}
_HEADER_BYTES = 8
# The maximum number of connections that wait for an answer.
_PENDING = 500
_BUFFER_BYTES = 16 << 20
# SO_RCVBUFFORCE of Linux: a privileged process may exceed the limit of the machine.
_FORCE_BUFFER = 33


def serve() -> None:
    handler = type(
        "Quiet", (http.server.BaseHTTPRequestHandler,), {"do_GET": _page, "log_message": _mute}
    )
    server = type("Both", (http.server.ThreadingHTTPServer,), {"address_family": socket.AF_INET6})
    server(("::", PORT), handler).serve_forever()


def _page(handler: http.server.BaseHTTPRequestHandler) -> None:
    body = _large() if handler.path == "/large" else socket.gethostname().encode()
    handler.send_response(200)
    handler.send_header("Content-Length", str(len(body)))
    handler.end_headers()
    handler.wfile.write(body)


def _large() -> bytes:
    """16 MiB, the same in each pod."""
    return random.Random(0).randbytes(1 << 20) * 16


def _mute(*_: object) -> None:
    """Discards log lines, because nothing reads them."""


def _echo_socket(address: str) -> socket.socket:
    """A socket for echo requests. The kernel writes identifier and checksum, and returns only the
    answers of this socket."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    protocol = socket.IPPROTO_ICMPV6 if ":" in address else socket.IPPROTO_ICMP
    client = socket.socket(family, socket.SOCK_DGRAM, protocol)
    client.connect((address, 0))
    client.settimeout(_LATE_S)
    return client


def _request(client: socket.socket, number: int) -> bytes:
    kind = _ECHO_REQUEST[client.family]
    return struct.pack("!BBHHHQ", kind, 0, 0, 0, number & 0xFFFF, number)


def ping(addresses: list[str]) -> None:
    for address in addresses:
        try:
            with _echo_socket(address) as client:
                client.send(_request(client, 1))
                client.recv(2048)
        except OSError as error:
            print(address, error)


def fetch(addresses: list[str], page: str = "", expected: bytes = b"") -> None:
    def failure(address):
        host = f"[{address}]" if ":" in address else address
        try:
            with urllib.request.urlopen(f"http://{host}:{PORT}/{page}", timeout=5) as answer:
                return "" if answer.read().startswith(expected) else f"{address} sent other bytes"
        except OSError as error:
            return f"{address} {error}"

    # Each denied connection waits for its time limit.
    with ThreadPoolExecutor(3) as pool:
        for line in filter(None, pool.map(failure, addresses)):
            print(line)


def connect(address):
    try:
        socket.create_connection((address, PORT), timeout=1).close()
    except OSError as error:
        print(address, error)


def count(address: str) -> None:
    client = _echo_socket(address)
    with contextlib.suppress(PermissionError):
        client.setsockopt(socket.SOL_SOCKET, _FORCE_BUFFER, _BUFFER_BYTES)
    stopped = threading.Event()
    threading.Thread(target=_wait_for_end, args=(stopped,), daemon=True).start()
    received: dict[int, float] = {}
    reader = threading.Thread(target=_receive, args=(client, received))
    reader.start()
    sent = 0
    refused = 0
    while not stopped.is_set():
        now = time.monotonic()
        try:
            client.send(_request(client, sent))
        except OSError:
            refused += 1
        sent += 1
        time.sleep(max(0.0, _PERIOD_S - (time.monotonic() - now)))
    reader.join()
    gaps = [later - earlier for earlier, later in itertools.pairwise(received.values())]
    missing = sorted(set(range(sent)) - received.keys())
    result = {
        "sent": sent,
        "lost": len(missing),
        "refused": refused,
        "longest_gap_s": round(max(gaps, default=0.0), 3),
        "first_lost": missing[:5],
    }
    print(json.dumps(result))


def wait_open(address: str) -> None:
    """Prints the time of the monotonic clock, which all processes of a machine share."""
    print("trying", flush=True)
    poll = select.epoll()
    tried: collections.deque[socket.socket] = collections.deque(maxlen=_PENDING)
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    while True:
        # The kernel repeats a request only after a second, so each attempt is a new connection.
        client = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        client.connect_ex((address, PORT))
        poll.register(client, select.EPOLLOUT)
        tried.append(client)
        if any(not event & select.EPOLLERR for _, event in poll.poll(_PERIOD_S)):
            print(time.monotonic(), flush=True)
            return


def hold(address):
    stopped = threading.Event()
    threading.Thread(target=_wait_for_end, args=(stopped,), daemon=True).start()
    print("trying", flush=True)
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    tried, won = collections.deque(), []
    while not stopped.wait(_PERIOD_S):
        client = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        client.connect_ex((address, PORT))
        tried.append(client)
        if len(tried) > _PENDING // 10:
            client = tried.popleft()
            try:
                client.getpeername()
                won.append(client)
            except OSError:
                client.close()
    for client in won:
        with contextlib.suppress(OSError):
            client.send(b"GET / HTTP/1.0\r\n\r\n")
    time.sleep(_LATE_S)
    alive = 0
    for client in won:
        with contextlib.suppress(OSError):
            alive += bool(client.recv(1))
    print(json.dumps({"won": len(won), "alive": alive}))


def _wait_for_end(stopped: threading.Event) -> None:
    sys.stdin.buffer.read()
    stopped.set()


def _receive(client: socket.socket, received: dict[int, float]) -> None:
    while True:
        try:
            answer = client.recv(2048)
        except TimeoutError:
            return
        except OSError:
            continue
        (number,) = struct.unpack_from("!Q", answer, _HEADER_BYTES)
        received[number] = time.monotonic()


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["serve"]:
            serve()
        case ["ping", *addresses]:
            ping(addresses)
        case ["fetch", *addresses]:
            fetch(addresses)
        case ["download", *addresses]:
            fetch(addresses, "large", _large())
        case ["connect", address]:
            connect(address)
        case ["count", address]:
            count(address)
        case ["open", address]:
            wait_open(address)
        case ["hold", address]:
            hold(address)
        case _:
            sys.exit(__doc__)
