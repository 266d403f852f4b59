"""Relaxes the conntrack entries of TCP connections that ask for the fast path (bpf/admission.h)."""

from __future__ import annotations

import contextlib
import errno
import threading
from collections.abc import Container

from weave_netlink import conntrack
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkSocket
from weave_router.kernel.flow_cache.layout import ADMITTED, KEY_BYTES, Connection
from weave_router.kernel.flow_cache.library import Loaded

# With the size of the queue, this limits the admissions to 1,280 a second.
_PAUSE_S = 0.05
_AT_ONCE = 64


class Admission:
    """Answers the programs in a thread of its own, so that no other work of the router delays it.
    A connection without an answer stays on the normal path."""

    def __init__(self, loaded: Loaded) -> None:
        self._asking, self._admitted = loaded.map("weave_asking"), loaded.map("weave_admitted")
        self._socket = NetlinkSocket(NETLINK_NETFILTER)
        self._failure: OSError | None = None
        self._ends = threading.Event()
        self._thread = threading.Thread(target=self._run, name="fast path", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Admitted connections keep the fast path."""
        self._ends.set()
        self._thread.join()
        self._socket.close()

    def check(self) -> None:
        """Raises OSError if the latest admission has failed."""
        if error := self._failure:
            raise OSError(error.errno, f"cannot relax a conntrack entry: {error.strerror}")

    def withdraw(self, devices: Container[int]) -> None:
        """Ends the admissions at devices that have lost the programs, which see connections end."""
        for key in self._admitted.keys(KEY_BYTES):
            if Connection.from_bytes(key).device in devices:
                with contextlib.suppress(FileNotFoundError):
                    del self._admitted[key]

    def _run(self) -> None:
        while not self._ends.wait(_PAUSE_S):
            try:
                for _ in range(_AT_ONCE):
                    if not (key := self._asking.pop(KEY_BYTES)):
                        break
                    self._admit(key)
                    self._failure = None
            except OSError as error:
                self._failure = error

    def _admit(self, key: bytes) -> None:
        sent = Connection.from_bytes(key)
        direction = conntrack.Direction(sent.source, sent.destination, sent.protocol, *sent.ports)
        try:
            if entry := conntrack.decode(self._socket.get(conntrack.find(direction)).payload):
                self._socket.execute_all([conntrack.loosen(entry, "tracked connection")])
                # The programs remove the key when another connection takes the ports.
                self._admitted.replace(key, ADMITTED)
        except OSError as error:
            # The connection has ended, or its entry is in a conntrack zone of another program.
            if error.errno != errno.ENOENT:
                raise
