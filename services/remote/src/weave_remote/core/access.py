"""Which remote client may make which call."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from typing import Any

from weave_model.errors import Exhausted

# The limits of one client, over all its connections.
CALLS_PER_SECOND = 20
MAX_STREAMS = 16
# With more clients in one second, further ones must wait for the next second.
MAX_CLIENTS = 1024
MAX_NAME_CHARACTERS = 64


@dataclass(frozen=True, slots=True)
class Client:
    """A program on another machine with a valid certificate."""

    # The common name in its certificate.
    name: str
    # "10.0.0.7:51234".
    address: str


@dataclass(frozen=True, slots=True)
class Method:
    """An RPC of a service of this node."""

    # "/weave.ipam.v1.Ipam/List".
    path: str
    # The name of the folder with the socket of the service: "ipam".
    service: str
    is_read_only: bool
    is_stream: bool


def client_name(certificate: dict[str, Any] | None) -> str:
    """The common name in a certificate, as the ssl module describes it. Raises ValueError."""
    attributes = [one for part in (certificate or {}).get("subject", ()) for one in part]
    names = [value for key, value in attributes if key == "commonName"]
    if len(names) != 1:
        raise ValueError(f"the certificate has {len(names)} common names instead of one")
    (name,) = names
    # Options are lists of names that commas or spaces separate.
    if not 0 < len(name) <= MAX_NAME_CHARACTERS or not name.isprintable() or {" ", ","} & {*name}:
        raise ValueError(f"the common name {name!r} is empty, too long, or has a space or comma")
    return str(name)


class Access:
    """Decides about each call."""

    def __init__(self, administrators: Collection[str], *, answers_why: bool = False) -> None:
        self._answers_why = answers_why
        self._administrators = frozenset(administrators)
        # The calls of each client in the current second.
        self._second = 0
        self._calls: dict[str, int] = {}
        self._streams: Counter[str] = Counter()

    def is_administrator(self, client: Client) -> bool:
        """Whether the client may also make calls that change something."""
        return client.name in self._administrators

    def refusal(self, client: Client, method: Method, *, is_why: bool = False) -> str:
        """Why the client may not make this call. Empty: it may.

        `is_why`: the call is a `weave why` without --live.
        """
        if method.is_read_only or self.is_administrator(client) or (is_why and self._answers_why):
            return ""
        return f"{client.name} is not an administrator, and {method.path[1:]} is not read-only"

    @contextlib.contextmanager
    def stream(self, client: Client) -> Iterator[None]:
        """Counts a stream while it is open. Raises Exhausted if the client has too many."""
        if self._streams[client.name] >= MAX_STREAMS:
            raise Exhausted(f"{client.name} has {MAX_STREAMS} open streams, and may have no more")
        self._streams[client.name] += 1
        try:
            yield
        finally:
            self._streams[client.name] -= 1
            if not self._streams[client.name]:
                del self._streams[client.name]

    def is_too_fast(self, client: Client, now: float) -> bool:
        """Counts a call. True if the client has made too many in this second."""
        if int(now) != self._second:
            self._second = int(now)
            self._calls.clear()
        if client.name not in self._calls and len(self._calls) >= MAX_CLIENTS:
            return True
        self._calls[client.name] = self._calls.get(client.name, 0) + 1
        return self._calls[client.name] > CALLS_PER_SECOND
