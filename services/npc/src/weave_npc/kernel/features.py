"""Finds out which parts of nf_tables the kernel lacks, by testing one after the other.

Each test is a transaction that creates a table, puts the part into it, and removes the table. So it
leaves nothing behind, and no packet meets it.
"""

from __future__ import annotations

import errno
from collections.abc import Mapping

from weave_model.prefix import Family
from weave_netlink.nftables import Kind, Messages, SetFlag
from weave_netlink.socket import NetlinkError
from weave_netlink.transactions import TransactionSocket
from weave_netlink.wire import Request
from weave_npc.kernel import expressions
from weave_npc.kernel.base import LOG_GROUP
from weave_npc.kernel.expressions import ADDRESS
from weave_policy.policy import Direction

TABLE = "weave-npc-question"
_CHAIN, _SET, _COUNTER = "chain", "set", "counter"
_MESSAGES = Messages(TABLE)


def rule(part: bytes) -> list[Request]:
    """Asks for one expression."""
    return [_MESSAGES.chain(_CHAIN), _MESSAGES.rule(_CHAIN, part)]


def _seen() -> list[Request]:
    key = [ADDRESS[Family.IPV4]] * 2
    flags = SetFlag.DYNAMIC | SetFlag.TIMEOUT
    remembered = expressions.pair_key(Family.IPV4) + expressions.remember(_SET)
    return [_MESSAGES.set(_SET, key, flags, size=16, timeout_s=1), *rule(remembered)]


# The kernel option of each part, and the test for it.
NEEDED: dict[str, list[Request]] = {
    "tables of family inet (CONFIG_NF_TABLES_INET)": [],
    "the state of connections (CONFIG_NFT_CT)": rule(expressions.is_established()),
    "labels of connections (CONFIG_NF_CONNTRACK_LABELS)": rule(
        expressions.set_judged(Direction.INGRESS)
    ),
    "the log (CONFIG_NFT_LOG with CONFIG_NETFILTER_NETLINK_LOG)": rule(
        expressions.log(LOG_GROUP, Direction.INGRESS, 96)
    ),
    "limits (CONFIG_NFT_LIMIT)": rule(expressions.limit(1, 1)),
    "resets (CONFIG_NFT_REJECT_INET)": rule(expressions.reset()),
    "addresses of the host (CONFIG_NFT_FIB_INET)": rule(expressions.is_local()),
    "named counters (CONFIG_NFT_COUNTER)": [_MESSAGES.counter(_COUNTER)],
    "rules that use them (CONFIG_NFT_OBJREF)": [
        _MESSAGES.counter(_COUNTER),
        *rule(expressions.count(_COUNTER)),
    ],
    "ranges in sets (Linux 4.1)": [
        _MESSAGES.set(_SET, [ADDRESS[Family.IPV4]], SetFlag.INTERVAL),
    ],
    "sets that rules add to (Linux 4.1)": _seen(),
}


def require_nftables() -> None:
    """Raises NetlinkError if the kernel has no nf_tables at all."""
    try:
        with TransactionSocket() as socket:
            socket.dump(_MESSAGES.dump(Kind.GET_TABLE))
    except OSError as error:
        if error.errno in (errno.EPROTONOSUPPORT, errno.EINVAL):
            subject = "network policies need a kernel with nftables (CONFIG_NF_TABLES)"
            raise NetlinkError(error.errno, subject, "") from error


def lacking(socket: TransactionSocket, needed: Mapping[str, list[Request]] = NEEDED) -> list[str]:
    """The missing parts. Raises NetlinkError if this process may not test them."""
    missing = []
    for name, part in needed.items():
        try:
            socket.commit([_MESSAGES.table(), *part, _MESSAGES.delete_table()])
        except NetlinkError as error:
            if error.errno == errno.EPERM:
                raise
            missing.append(name)
    return missing
