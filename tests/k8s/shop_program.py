"""The program of each pod of `shop.py`. It runs in the image, so it needs only Python.

serve PORT... -- PLACE...   accepts connections, and calls each NAME:PORT once a second
call PLACE...               prints those that accept a connection
job PLACE...                fails unless all do
flood PLACE SECONDS         opens 1,000 connections a second, and prints their number
"""

import contextlib
import socket
import struct
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor


def connects(place, timeout_s=3):
    host, _, port = place.rpartition(":")
    with contextlib.suppress(OSError), socket.create_connection((host, int(port)), timeout_s):
        return True
    return False


def accept(port):
    with socket.create_server(("", int(port)), backlog=4096) as server:
        while True:
            server.accept()[0].close()


def flood(place, seconds):
    host, _, port = place.rpartition(":")
    address, start, count = (socket.gethostbyname(host), int(port)), time.monotonic(), 0
    while time.monotonic() - start < float(seconds):
        with contextlib.suppress(ConnectionResetError), socket.create_connection(address) as line:
            # Otherwise the closed connections would use up the ports.
            line.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        count += 1
        time.sleep(max(0, start + count / 1000 - time.monotonic()))
    print(count)


def main(verb, *words):
    if verb == "flood":
        flood(*words)
    elif verb == "job":
        # The other nodes learn of a new pod a moment after its start.
        sys.exit(not all(connects(place, 10) for place in words))
    elif verb == "call":
        with ThreadPoolExecutor(len(words)) as pool:
            works = list(pool.map(connects, words))
        print(*(place for place, is_open in zip(words, works, strict=True) if is_open))
    else:
        at = words.index("--")
        for port in words[:at]:
            threading.Thread(target=accept, args=(port,), daemon=True).start()
        while True:
            list(map(connects, words[at + 1 :]))
            time.sleep(1)


if __name__ == "__main__":
    main(*sys.argv[1:])
