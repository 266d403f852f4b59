"""Runs in a pod: looks up new names and connects at once, from its start until it is ended.

    python3 -c "$(cat caller.py)" FOLDER FIRST

It writes a line for each call: its start, its end, the name, and the result. The third byte of the
addresses is FIRST or one of the 127 numbers after it.
"""

import itertools
import random
import socket
import sys
import time
from pathlib import Path

PORT = 443
# The kernel repeats a SYN after a second, so only the first one counts.
PATIENCE_S = 0.9
PAUSE_S = 0.1
FORBIDDEN_EVERY = 10


def call(name):
    try:
        address = socket.getaddrinfo(name, PORT, socket.AF_INET, socket.SOCK_STREAM)[0][4]
    except socket.gaierror:
        return "unresolved"
    try:
        socket.create_connection(address, PATIENCE_S).close()
    except OSError:
        return "failed"
    return "connected"


def main():
    rng = random.Random(socket.gethostname())
    with Path(sys.argv[1], socket.gethostname()).open("a", buffering=1) as log:
        for number in itertools.count(1):
            domain = "example.org" if number % FORBIDDEN_EVERY else "example.com"
            name = f"{int(sys.argv[2]) + rng.randrange(128)}-{rng.randrange(1, 255)}.{domain}"
            start = time.time()
            result = call(name)
            print(start, time.time(), name, result, file=log)
            time.sleep(PAUSE_S)


if __name__ == "__main__":
    main()
