"""The program that netavark runs: `plugin.py SOCKET VERB [NAMESPACE]`. The service does the work.

It imports only the standard library, because each start of a container waits for it.
"""

from __future__ import annotations

import http.client
import json
import socket
import sys
import time

_TIMEOUT_S = 180
# The service may be starting. podman sets up no other network meanwhile, so the wait is short.
_SOCKET_S = 10


def main(path: str, verb: str = "info", namespace: str = "") -> int:
    """Prints the answer, and returns the exit status."""
    try:
        asked = {} if verb == "info" else json.load(sys.stdin)
        connection = http.client.HTTPConnection("weave")
        with socket.socket(socket.AF_UNIX) as connection.sock:
            connection.sock.settimeout(_TIMEOUT_S)
            _connect(connection.sock, path, _SOCKET_S if verb == "setup" else 0)
            connection.request("POST", f"/{verb}", json.dumps({"netns": namespace, "input": asked}))
            answer = json.load(connection.getresponse())
    except ValueError as error:
        answer = {"Err": f"expected JSON: {error}"}
    except (OSError, http.client.HTTPException) as error:
        # A container must be able to stop. Its address is released later.
        if verb == "teardown":
            return 0
        answer = {
            "Err": f"weave-net does not answer at {path}: {error}; run `weave launch` as root"
        }
    if "Err" in answer:
        json.dump({"error": answer["Err"]}, sys.stdout)
        return 1
    if answer:
        json.dump(answer, sys.stdout)
    return 0


def _connect(line: socket.socket, path: str, patience_s: float) -> None:
    deadline = time.monotonic() + patience_s
    while True:
        try:
            return line.connect(path)
        except FileNotFoundError, ConnectionRefusedError:
            if time.monotonic() >= deadline:
                raise
            time.sleep(0.2)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:4]))
