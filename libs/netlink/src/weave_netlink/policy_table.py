"""What npc and the router both know of npc's table (docs/adr/0029)."""

from __future__ import annotations

import errno
import struct
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from weave_netlink import wire
from weave_netlink.nftables import SUBSYSTEM, Kind, Messages, element
from weave_netlink.socket import NetlinkError, NetlinkSocket
from weave_netlink.transactions import TransactionSocket
from weave_netlink.wire import Request

TABLE = "weave-npc"
# The chain that stands in for the policies. All other parts of the fallback begin like it.
FALLBACK = "fallback"
# Below the run directory. npc writes there, and the router reads.
FALLBACK_FILE = Path("policies", "fallback-1")
# With the number of a family, the set of addresses that have lost their pod while npc was away.
WITHDRAWN = "withdrawn"
# How the sets begin whose keys start with the address of a pod that a rule names.
PEER_SETS = "pods", "ports"
# The same for the pods of this node that policies restrict.
PROTECTED_SETS = ("protected-",)

_MESSAGES = Messages(TABLE)
# The first attribute of each message about the table or one of its parts.
_NAMED = wire.text(1, TABLE)
_NFGENMSG_BYTES = 4
_DORMANT = 1
_HEAD = struct.Struct("=QI")


class Fallback(NamedTuple):
    """The transaction that closes protected pods, for the time when npc's table is lost."""

    # The `identity` of the table that npc has written, and the netlink port of npc.
    identity: int
    port: int
    requests: list[Request]

    def encode(self) -> bytes:
        """The content of the file."""
        frames = (wire.frame(each, 0, 0) for each in self.requests)
        return _HEAD.pack(self.identity, self.port) + b"".join(frames)

    @classmethod
    def read(cls, run_dir: Path) -> Fallback | None:
        """None: policies protect no pod of this node. Raises OSError."""
        path = run_dir / FALLBACK_FILE
        try:
            content = path.read_bytes()
        except FileNotFoundError:
            return None
        requests = [
            Request(each.kind, each.flags, each.payload, f"{FALLBACK} in {TABLE}")
            for each in wire.split_messages(content[_HEAD.size :])
        ]
        if not requests or not all(map(_is_about_table, requests)):
            raise OSError(errno.EINVAL, f"{path} has no transaction for the table {TABLE}")
        table, port = _HEAD.unpack_from(content)
        return cls(table, port, requests)


def identity(kernel: NetlinkSocket) -> int:
    """The table's handle. A copy from a saved ruleset has another one. Raises OSError.

    0: the table is missing, dormant or flushed, or a saved ruleset was added to it.
    """
    try:
        message = kernel.get(_MESSAGES.dump(Kind.GET_TABLE))
    except NetlinkError as error:
        if error.errno == errno.ENOENT:
            return 0
        raise
    table = wire.parse_attributes(message.payload, _NFGENMSG_BYTES)
    hooks = rules(kernel, "forward"), rules(kernel, "to-pods")
    is_whole = all(found and len(set(found)) == len(found) for found in hooks)
    if int.from_bytes(table[2], "big") & _DORMANT or not is_whole:
        return 0
    return int.from_bytes(table[4], "big")


def fall_back(kernel: TransactionSocket, requests: list[Request]) -> None:
    """Carries out the transaction of a fallback. Raises OSError."""
    try:
        kernel.commit(requests)
    except NetlinkError:
        # A dormant table takes no new hook.
        kernel.commit([_MESSAGES.table(), _MESSAGES.delete_table(), *requests])


def rules(kernel: NetlinkSocket, chain: str) -> list[bytes]:
    """The expressions of each rule of a chain. Empty if there is none. Raises OSError."""
    found = kernel.dump(_MESSAGES.dump(Kind.GET_RULE, wire.text(2, chain)))
    return [wire.parse_attributes(each.payload, _NFGENMSG_BYTES).get(4, b"") for each in found]


def addresses(kernel: NetlinkSocket, prefixes: tuple[str, ...]) -> set[bytes] | None:
    """The addresses in the sets whose names begin like this. None: the table has no such set.

    Raises OSError.
    """
    try:
        listed = kernel.dump(_MESSAGES.dump(Kind.GET_SET))
    except NetlinkError as error:
        if error.errno == errno.ENOENT:
            return None
        raise
    sets = (wire.parse_attributes(each.payload, _NFGENMSG_BYTES) for each in listed)
    names = [name for each in sets if (name := wire.read_text(each[2])).startswith(prefixes)]
    found = set()
    for name in names:
        # The first digit of a name is the family.
        octets = 4 if next(filter(str.isdigit, name), "") == "4" else 16
        for message in kernel.dump(_MESSAGES.dump_elements(name)):
            elements = wire.parse_attributes(message.payload, _NFGENMSG_BYTES).get(3, b"")
            for _, each in wire.split_attributes(elements):
                found.add(wire.parse_attributes(wire.parse_attributes(each)[1])[1][:octets])
    return found if names else None


def set_withdrawn(kernel: TransactionSocket, wanted: Collection[bytes]) -> None:
    """Replaces the addresses of the sets WITHDRAWN. Raises OSError."""
    requests: list[Request] = []
    for family, octets in ((4, 4), (6, 16)):
        name, keys = f"{WITHDRAWN}{family}", (each for each in wanted if len(each) == octets)
        requests += _MESSAGES.flush_set(name), *_MESSAGES.add_elements(name, map(element, keys))
    kernel.commit(requests)


def _is_about_table(request: Request) -> bool:
    return request.kind >> 8 == SUBSYSTEM and request.payload.startswith(_NAMED, _NFGENMSG_BYTES)
