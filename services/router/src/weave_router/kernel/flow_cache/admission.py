"""Relaxes the conntrack entries of TCP connections that ask for the fast path (bpf/admission.h)."""

from __future__ import annotations

import contextlib
import errno
import threading
from collections.abc import Container
from itertools import islice

from weave_netlink import conntrack
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkSocket
from weave_router.kernel.flow_cache.layout import ADMITTED, KEY_BYTES, Connection
from weave_router.kernel.flow_cache.library import Loaded
from weave_runtime.retried import Retried

# With the size of the queue, this limits the admissions to 1,280 a second.
_PAUSE_S = 0.05
_AT_ONCE = 64
_SUBJECT = "tracked connection"


class Admission:
    """Answers the programs in a thread of its own, so that no other work of the router delays it.
    A connection without an answer stays on the normal path."""

    def __init__(self, loaded: Loaded) -> None:
        self._asking, self._admitted = loaded.map("weave_asking"), loaded.map("weave_admitted")
        self._socket = NetlinkSocket(NETLINK_NETFILTER)
        self._ends = threading.Event()
        self._thread = threading.Thread(target=self._run, name="fast path", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Admitted connections keep the fast path."""
        self._ends.set()
        self._thread.join()
        self._socket.close()

    def withdraw(self, devices: Container[int]) -> None:
        """Ends the admissions at devices where the programs may have missed new connections."""
        for key in self._admitted.keys(KEY_BYTES):
            if Connection.from_bytes(key).device in devices:
                with contextlib.suppress(FileNotFoundError):
                    del self._admitted[key]

    def _run(self) -> None:
        with Retried("admit TCP connections to the fast path", lapses=True) as admitting:
            admitted: list[conntrack.Entry] = []
            while not self._ends.wait(_PAUSE_S):
                keys = list(islice(iter(lambda: self._asking.pop(KEY_BYTES), b""), _AT_ONCE))
                # By now conntrack has lost track of these, and no reset would close their entries.
                requests, admitted = [conntrack.forget_sequences(e, _SUBJECT) for e in admitted], []
                if keys or requests:
                    with admitting.attempt():
                        self._socket.execute_all(requests)
                        admitted = list(filter(None, map(self._admit, keys)))

    def _admit(self, key: bytes) -> conntrack.Entry | None:
        """None: the connection has ended, or is in a conntrack zone of another program."""
        sent = Connection.from_bytes(key)
        direction = conntrack.Direction(sent.source, sent.destination, sent.protocol, *sent.ports)
        try:
            if entry := conntrack.decode(self._socket.get(conntrack.find(direction)).payload):
                self._socket.execute_all([conntrack.loosen(entry, _SUBJECT)])
                # The programs remove the key when another connection takes the ports.
                self._admitted.replace(key, ADMITTED)
        except OSError as error:
            if error.errno != errno.ENOENT:
                raise
            return None
        return entry
