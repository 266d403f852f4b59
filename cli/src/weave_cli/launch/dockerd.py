"""Calls the API of this host's dockerd. The command `docker` cannot copy an endpoint's settings."""

from __future__ import annotations

import contextlib
import http.client
import json
import socket
from typing import Any

from weave_cli.console.failure import Failure

_SOCKET = "/run/docker.sock"
# dockerd tries a plugin that does not answer for a minute.
_TIMEOUT_S = 120.0


class Down(Failure):
    """dockerd does not run."""


def call(method: str, path: str, body: Any = None) -> Any:
    """The answer. For GET, None says that there is no such object. Raises Failure."""
    connection = http.client.HTTPConnection("docker")
    try:
        with contextlib.closing(connection):
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(_TIMEOUT_S)
            connection.sock.connect(_SOCKET)
            content = None if body is None else json.dumps(body).encode()
            connection.request(method, path, content, {"Content-Type": "application/json"})
            response = connection.getresponse()
            answer = json.loads(response.read() or "{}")
    except (FileNotFoundError, ConnectionRefusedError) as error:
        raise Down(f"dockerd does not answer at {_SOCKET}: start it") from error
    except (OSError, ValueError, http.client.HTTPException) as error:
        raise Failure(f"dockerd: {method} {path}: {error}") from error
    if method == "GET" and response.status == http.HTTPStatus.NOT_FOUND:
        return None
    if response.status >= http.HTTPStatus.BAD_REQUEST:
        raise Failure(f"dockerd: {answer.get('message')}")
    return answer


def container(word: str) -> Any:
    """What `docker inspect` shows. None: it is gone. Raises Failure."""
    return call("GET", f"/containers/{word}/json")


def containers() -> list[Any]:
    """The same for all, also for stopped ones. Raises Failure."""
    found = (container(each["Id"]) for each in call("GET", "/containers/json?all=1"))
    return [each for each in found if each]
