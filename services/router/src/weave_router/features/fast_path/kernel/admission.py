"""Relaxes the conntrack entries of TCP connections that ask for the fast path, and closes them
after a reset (bpf/admission.h)."""

from __future__ import annotations

import contextlib
import errno
import threading
from collections.abc import Container
from itertools import islice

from weave_netlink import conntrack
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkSocket
from weave_router.features.fast_path.kernel.layout import ADMITTED, KEY_BYTES, RESET, Connection
from weave_router.features.fast_path.kernel.library import Loaded, Map
from weave_runtime.tasks.retried import Retried

# With the size of the queue, this limits the admissions to 1,280 a second.
_PAUSE_S = 0.05
_AT_ONCE = 64
# The size of the queue of resets.
_RESETS = 4096
# The default of nf_conntrack_tcp_timeout_close.
_CLOSED_S = 10
_SUBJECT = "tracked connection"


class Admission:
    """Answers the programs in a thread of its own, so that no other work of the router delays it.
    A connection without an answer stays on the normal path."""

    def __init__(self, loaded: Loaded) -> None:
        self._asking, self._admitted = loaded.map("weave_asking"), loaded.map("weave_admitted")
        self._resets = loaded.map("weave_resets")
        self._socket = NetlinkSocket(NETLINK_NETFILTER)
        self._ends = threading.Event()
        self._thread = threading.Thread(target=self._run, name="fast path", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Closes the entries of all resets so far. Other connections stay admitted."""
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
                try:
                    former, admitted = admitted, []
                    keys, resets = _taken(self._asking), _taken(self._resets)
                    if former or keys or resets:
                        admitted = self._answer(former, keys, resets)
                        admitting.succeeded()
                except OSError as error:
                    admitting.failed(error)
            try:
                # The queue may end with the programs.
                self._answer(admitted, [], _taken(self._resets, _RESETS))
            except OSError as error:
                admitting.failed(error)

    def _answer(
        self, former: list[conntrack.Entry], keys: list[bytes], resets: list[bytes]
    ) -> list[conntrack.Entry]:
        """Returns the entries that it has relaxed. `former` are those of the last call."""
        # By now conntrack has lost track of most of them, and no reset would close their entries.
        self._socket.execute_all([conntrack.forget_sequences(each, _SUBJECT) for each in former])
        # The programs remove a key when another connection takes the ports.
        for key in resets:
            with contextlib.suppress(FileNotFoundError):
                if (entry := self._find(key)) and self._admitted.read(key, len(RESET)) == RESET:
                    self._socket.execute_all([conntrack.close(entry, _CLOSED_S)])
                    del self._admitted[key]
        admitted = []
        for key in keys:
            if entry := self._find(key):
                self._socket.execute_all([conntrack.loosen(entry, _SUBJECT)])
                with contextlib.suppress(FileNotFoundError):
                    self._admitted.replace(key, ADMITTED)
                    admitted.append(entry)
        return admitted

    def _find(self, key: bytes) -> conntrack.Entry | None:
        """None: the connection has ended, or is in a conntrack zone of another program."""
        sent = Connection.from_bytes(key)
        direction = conntrack.Direction(sent.source, sent.destination, sent.protocol, *sent.ports)
        try:
            return conntrack.decode(self._socket.get(conntrack.find(direction)).payload)
        except OSError as error:
            if error.errno != errno.ENOENT:
                raise
            return None


def _taken(queue: Map, most: int = _AT_ONCE) -> list[bytes]:
    return list(islice(iter(lambda: queue.pop(KEY_BYTES), b""), most))
