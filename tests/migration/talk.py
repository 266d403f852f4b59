"""`serve` tells each client its address, after 100 kB each way. `ask` prints the answers."""

import contextlib
import json
import socket
import socketserver
import sys
from concurrent.futures import ThreadPoolExecutor

PORT, SIZE = 8000, 100_000
BLOCKED = "blocked"


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        with contextlib.suppress(OSError):
            self.wfile.write(self.rfile.read(SIZE) + self.client_address[0].encode())


def ask(address: str) -> str:
    try:
        connection = socket.create_connection((address, PORT), timeout=2)
    except TimeoutError:
        return BLOCKED
    except OSError as error:
        return repr(error)
    with connection:
        connection.settimeout(15)
        try:
            connection.sendall(bytes(SIZE))
            return connection.makefile().read()[SIZE:]
        except OSError as error:
            return repr(error)


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        socketserver.TCPServer.request_queue_size = 64
        server = socketserver.ThreadingTCPServer(("", PORT), Handler)
        print("ready", flush=True)
        server.serve_forever()
    print(json.dumps(list(ThreadPoolExecutor(32).map(ask, sys.argv[2:]))))
