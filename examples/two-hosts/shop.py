"""The services `web` and `api` of compose.yaml: `python3 shop.py web|api`.

web calls api by its name, and finds all replicas by multicast. api counts visits in the database.
Neither knows on which host or network the others are.
"""

from __future__ import annotations

import contextlib
import http.server
import json
import socket
import sys
import threading
import urllib.request
from http import HTTPStatus

GROUP = ("239.255.0.80", 8001)
PORT = 8000


def visit_web() -> dict[str, object]:
    """The answer of one replica, and the names of all."""
    with urllib.request.urlopen(f"http://api:{PORT}/", timeout=5) as answer:
        return {**json.load(answer), "replicas": discover()}


def visit_api() -> dict[str, object]:
    """Counts a visit in Redis."""
    with socket.create_connection(("db", 6379), timeout=5) as database:
        database.sendall(b"INCR visits\r\n")
        return {"api": socket.gethostname(), "visits": int(database.recv(99)[1:])}


def discover() -> list[str]:
    """The host names of all replicas that answer a search."""
    found = set()
    with socket.socket(type=socket.SOCK_DGRAM) as search, contextlib.suppress(TimeoutError):
        search.settimeout(0.5)
        search.sendto(b"who is there?", GROUP)
        while True:
            found.add(search.recv(99).decode())
    return sorted(found)


def answer_searches() -> None:
    """Never returns."""
    with socket.socket(type=socket.SOCK_DGRAM) as member:
        member.bind(GROUP)
        any_interface = bytes(4)
        membership = socket.inet_aton(GROUP[0]) + any_interface
        member.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)
        while True:
            _, sender = member.recvfrom(99)
            member.sendto(socket.gethostname().encode(), sender)


class Handler(http.server.BaseHTTPRequestHandler):
    """Answers each GET with one line of JSON."""

    def do_GET(self) -> None:
        """The status is 502 while another service does not answer."""
        try:
            status, answer = HTTPStatus.OK, VISITS[sys.argv[1]]()
        except (OSError, ValueError) as error:
            status, answer = HTTPStatus.BAD_GATEWAY, {"error": str(error)}
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode() + b"\n")


VISITS = {"web": visit_web, "api": visit_api}

if __name__ == "__main__":
    if sys.argv[1] == "api":
        threading.Thread(target=answer_searches, daemon=True).start()
    http.server.ThreadingHTTPServer(("", PORT), Handler).serve_forever()
