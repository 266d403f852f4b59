"""Our tables through libnftables. Each call is one transaction: it succeeds or changes nothing.

libnftables 1.0.6 crashes on sets that nft 1.1.2 or later has written. A newer library would write
such sets, and crash the nft of hosts and of kube-proxy. So in this process the library never reads
what other programs wrote:

- Before most commands it reads all tables. But if the last command lists a table, it reads only
  that one. So each call ends with such a command.
- A child process lists foreign chains, and our table if another program has written sets in it.
- Everything else uses netlink directly (`objects`).
"""

from __future__ import annotations

import contextlib
import errno
import json
import logging
import re
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping
from typing import Any

from weave_netlink.nftables import Kind, Messages, element
from weave_netlink.transactions import TransactionSocket
from weave_router.kernel.firewall import library, objects
from weave_router.kernel.firewall.library import NftablesError

__all__ = ["Nftables", "NftablesError"]

_PLAIN = library.STATELESS | library.NUMERIC
# Other characters could begin another command.
_NAME = re.compile(r"[\w.-]+", re.ASCII)
_CHILD_TIMEOUT_S = 10
_CRASHES = (-signal.SIGSEGV, -signal.SIGABRT, -signal.SIGBUS)
# linux/netfilter/nf_tables.h: NFTA_SET_USERDATA.
_SET_NOTES = 13

log = logging.getLogger(__name__)


class Nftables:
    """Calls from several threads run one after the other, and raise NftablesError.

    It works in the network namespace of the thread that created it. `table`: "inet weave".
    """

    def __init__(self) -> None:
        """Raises OSError if the library is not installed."""
        # Raises OSError if the kernel has no such sockets. The library would end the process.
        TransactionSocket().close()
        self._context = library.Context()
        self._socket = TransactionSocket()
        self._lock = threading.RLock()
        # The user data of sets that the library is known to read.
        self._readable: set[bytes] = set()

    def close(self) -> None:
        """Frees the context. Idempotent."""
        with self._lock:
            self._context.close()
            self._socket.close()

    def run(self, table: str, commands: str) -> None:
        """Changes one table, which must exist afterwards."""
        with self._turn():
            self._remove_if_unreadable(table)
            self._context.run(f"{commands}\nlist table {table}", _PLAIN | library.TERSE)
            self._readable |= self._set_notes(table)

    def generation(self) -> int:
        """See `objects.generation`."""
        with self._turn():
            return objects.generation(self._socket)

    def listing(self, table: str, *, elements: bool = True) -> list[dict[str, Any]]:
        """The table as nft's JSON objects, with or without the elements of sets."""
        flags = _PLAIN | library.JSON | (0 if elements else library.TERSE)
        with self._turn():
            self._remove_if_unreadable(table)
            output = self._context.run(f"list table {table}", flags)
        return list(json.loads(output)["nftables"]) if output.strip() else []

    def counters(self, table: str) -> dict[str, int]:
        """The packets of each named counter."""
        with self._turn():
            return objects.counters(self._socket, *table.split())

    def elements(self, table: str, name: str) -> dict[bytes, tuple[int, int]]:
        """See `objects.elements`."""
        family, table_name = table.split()
        with self._turn():
            return objects.elements(self._socket, family, table_name, name)

    def fill(self, table: str, keys: Mapping[str, set[bytes]]) -> None:
        """Gives sets of a table of the family inet exactly these keys, unless they are gone."""
        messages = Messages(table.split()[1])
        with self._turn():
            requests = []
            for name, wanted in keys.items():
                found = self.elements(table, name).keys()
                requests += messages.delete_elements(name, map(element, found - wanted))
                requests += messages.add_elements(name, map(element, wanted - found))
            try:
                if requests:
                    self._socket.commit(requests)
            except OSError as error:
                if error.errno != errno.ENOENT:
                    raise

    def remove(self, table: str) -> None:
        """Removes the table. Idempotent."""
        removal = objects.table_removal(*table.split())
        with self._turn():
            try:
                self._socket.commit(removal)
            except OSError as error:
                if error.errno != errno.EPERM:
                    raise
                # The socket of the library owns it.
                self.run(table, f"delete table {table}\nadd table {table}")
                self._socket.commit(removal)

    def _remove_if_unreadable(self, table: str) -> None:
        """A host may save all its rules, and restore them with its own nft."""
        notes = self._set_notes(table)
        if notes <= self._readable:
            return
        if _in_child(f"list table {table}").returncode in _CRASHES:
            log.warning("another nft wrote unreadable sets, so table %s is created again", table)
            self._socket.commit(objects.table_removal(*table.split()))
        else:
            self._readable |= notes

    def _set_notes(self, table: str) -> set[bytes]:
        family, name = table.split()
        try:
            sets = self._socket.dump(objects.request(Kind.GET_SET, family, name))
        except OSError as error:
            if error.errno != errno.ENOENT:
                raise
            return set()
        return {objects.attributes(each).get(_SET_NOTES, b"") for each in sets}

    @contextlib.contextmanager
    def _turn(self) -> Iterator[None]:
        with self._lock:
            try:
                yield
            except OSError as error:
                raise NftablesError(str(error)) from error


def rule_text(family: str, table: str, chain: str, handle: int) -> str:
    """The text of any program's rule. Empty: there is none, or libnftables cannot list it."""
    if not _NAME.fullmatch(f"{table}{chain}"):
        return ""
    listed, end = _in_child(f"list chain {family} {table} {chain}").stdout, f" # handle {handle}"
    found = (line.removesuffix(end) for line in listed.splitlines() if line.endswith(end))
    return next(found, "").strip()


def _in_child(command: str) -> subprocess.CompletedProcess[str]:
    arguments = [sys.executable, "-I", "-S", library.__file__, command]
    try:
        return subprocess.run(
            arguments, capture_output=True, errors="replace", timeout=_CHILD_TIMEOUT_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        log.warning("cannot %s: %s", command, error)
        return subprocess.CompletedProcess(arguments, 1, "")
