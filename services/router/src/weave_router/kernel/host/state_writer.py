"""Carries out operations: netlink requests in batches, nft transactions and /proc/sys."""

from __future__ import annotations

import contextlib
import errno
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from weave_netlink import tun
from weave_netlink.socket import NetlinkSocket
from weave_netlink.wire import Request
from weave_router.core import naming
from weave_router.core.changes.diff import Add, Change, LoadRuleset, Operation, Remove, UpdateSets
from weave_router.core.state import Accept, KernelObject, KernelState, Link, LinkKind, Sysctl
from weave_router.kernel import sysctl
from weave_router.kernel.api import Failed
from weave_router.kernel.firewall.elements import Elements, Refused, update_each
from weave_router.kernel.firewall.foreign import ForeignChains
from weave_router.kernel.firewall.nftables import NftablesError
from weave_router.kernel.firewall.table import WeaveTable
from weave_router.kernel.host import encode
from weave_router.kernel.netlink import links


class StateWriter:
    """Writes through one socket. Not safe for two threads at once."""

    def __init__(
        self, netlink: NetlinkSocket, foreign: ForeignChains, table: WeaveTable, proc_sys: Path
    ) -> None:
        self._socket = netlink
        self._foreign = foreign
        self._table = table
        self._proc_sys = proc_sys
        # The index of devices by name. A missing one is looked up.
        self._indexes: dict[str, int] = {}

    def apply(self, operations: Sequence[Operation], indexes: dict[str, int]) -> list[Failed]:
        """See `api.Kernel`. `indexes`: known indexes of devices by name, updated by this call."""
        self._indexes = indexes
        batch = _Batch(self._socket)
        for operation in operations:
            self._apply_one(operation, batch)
        batch.flush()
        return batch.failed

    def remove(self, state: KernelState, indexes: dict[str, int]) -> list[str]:
        """Removes all objects of a state and the table. Returns a text for each failure."""
        removals: list[KernelObject] = [*state.accepts, *state.rules, *state.routes, *state.links]
        failed = self.apply([Remove(item) for item in removals], indexes)
        left = [f"{each.operation}: {each.reason}" for each in failed]
        try:
            self._table.remove()
        except NftablesError as error:
            left.append(f"table inet weave: {error}")
        return left

    def _apply_one(self, operation: Operation, batch: _Batch) -> None:
        try:
            match operation:
                case LoadRuleset(body):
                    batch.flush()
                    self._table.load(body)
                case UpdateSets():
                    batch.flush()
                    batch.failed.extend(update_each(operation, self._update_sets))
                case Add(Accept() as rule) | Change(_, Accept() as rule) | Remove(Accept() as rule):
                    batch.flush()
                    self._foreign.arrange(rule, is_wanted=not isinstance(operation, Remove))
                case Add(Sysctl() as switch):
                    batch.flush()
                    sysctl.write(switch.path, switch.value, self._proc_sys)
                case Change(_, Sysctl() as switch):
                    batch.flush()
                    # The setting was there, so its device has gone since then.
                    with contextlib.suppress(FileNotFoundError):
                        sysctl.write(switch.path, switch.value, self._proc_sys)
                case Add(Link() as link):
                    batch.flush()
                    self._make_link(link)
                case _:
                    if isinstance(operation, Remove) and isinstance(operation.what, Link):
                        self._indexes.pop(operation.what.name, None)
                    batch.add(operation, encode.requests(operation, self._index))
        except (OSError, NftablesError) as error:
            batch.failed.append(Failed(operation, str(error)))

    def _update_sets(self, removed: Elements, added: Elements) -> None:
        try:
            self._table.update(removed, added)
        except NftablesError as error:
            raise Refused(str(error)) from error

    def _make_link(self, link: Link) -> None:
        found = None
        if self._follows_tun(link) or not self._create(link):
            # A process carries the packets.
            tun.create(link.name)
            found = links.decode(self._socket.get(links.get(link.name))).link
        self._socket.execute_all(links.change(link, found))
        self._indexes.pop(link.name, None)

    def _create(self, link: Link) -> bool:
        """False: the device needs WireGuard, and the kernel has none."""
        try:
            self._socket.execute_all([links.create(link)])
        except OSError as error:
            if link.kind is not LinkKind.WIREGUARD or error.errno != errno.EOPNOTSUPP:
                raise
            return False
        return True

    def _follows_tun(self, link: Link) -> bool:
        """Routes and rules depend on the kind, so the device for the next keys has the same one."""
        round_ = naming.wireguard_round(link.name)
        if not round_:
            return False
        try:
            return links.decode(self._socket.get(links.get(naming.wireguard(round_ - 1)))).is_tun
        except OSError:
            return False

    def _index(self, name: str) -> int:
        index = self._indexes.get(name)
        if index is None:
            index = links.decode(self._socket.get(links.get(name))).index
            self._indexes[name] = index
        return index


@dataclass(slots=True)
class _Batch:
    """Collects requests of several operations and remembers the operation of each."""

    socket: NetlinkSocket
    failed: list[Failed] = field(default_factory=list)
    _requests: list[Request] = field(default_factory=list)
    _owners: dict[int, Operation] = field(default_factory=dict)

    def add(self, operation: Operation, requests: Iterable[Request]) -> None:
        for request in requests:
            self._requests.append(request)
            self._owners[id(request)] = operation

    def flush(self) -> None:
        failures = self.socket.execute(self._requests)
        self.failed += [
            Failed(self._owners[id(f.request)], str(f.error), f.error.errno) for f in failures
        ]
        self._requests = []
        self._owners = {}
