"""Removes the old network from the kernel of the calling thread. Each step can be repeated."""

from __future__ import annotations

import errno
import re
import time
from collections.abc import Collection

from weave_kubernetes.old_networks import ALL, REMAINS, k3s
from weave_kubernetes.old_networks.form import Remains
from weave_model.prefix import Prefix
from weave_netlink import wire
from weave_netlink.socket import NetlinkError, NetlinkSocket
from weave_netlink.transactions import TransactionSocket
from weave_netlink.wire import Request
from weave_router.features.migration import devices, ipsec
from weave_router.kernel.firewall import legacy_tables, objects, old_rules

_LEGACY = (
    "rules of iptables-legacy: restart the agent's pod, "
    "or run `python -m weave_router.legacy_rules` as root"
)
_LEGACY_OF_K3S = "rules of k3s in iptables-legacy, which the init container `finish` removes"
# linux/netfilter/ipset/ip_set.h: two commands, protocol 6, and IPSET_FLAG_LIST_SETNAME.
_DESTROY, _LIST, _NAME = 0x603, 0x607, 2
_HEAD = bytes(4) + wire.u8(1, 6)
_ONLY_NAMES = wire.attribute(0x4006, (2).to_bytes(4, "big"))
# A set is in use while a list has it, and for a moment after the removal of its rule.
_PAUSES_S = (0, 0.1, 0.5)


def remove(ranges: Collection[Prefix], peers: Collection[Prefix]) -> tuple[list[str], list[str]]:
    """Returns what was removed, and what is left. Raises Conflict and OSError."""
    with NetlinkSocket() as kernel, TransactionSocket() as firewall:
        if not (found := devices.unused(kernel, ranges)):
            # Calico takes the address from tunl0 when its pool is deleted, but leaves it up.
            with_rules = (each.remains for each in ALL if _has_rules(firewall, each.remains))
            found = devices.unused(kernel, ranges, Remains.of_all(with_rules).kernel_devices)
        # To read a table of iptables-legacy creates it. So only devices without rules in nftables
        # are a reason to look, and they stay as that reason.
        is_legacy = found and not old_rules.chains(firewall, REMAINS)
        if is_legacy and _has_legacy_rules():
            return [], [_LEGACY, *(f"device {each.name}" for each in found)]
        for device in found:
            devices.remove(kernel, device)
        removed = [f"device {each.name}" for each in found]
        for each in ranges:
            removed += devices.remove_routes(kernel, each, peers)
        removed += ipsec.remove()
        removed += [f"chain {name}" for name in old_rules.remove(firewall, REMAINS)]
        sets, left = _remove_ipsets(firewall, REMAINS.ipsets)
        return removed + sets, left


def remove_k3s_policies() -> tuple[list[str], list[str]]:
    """Like `remove`, for the chains and ipsets of the policy controller inside k3s."""
    with TransactionSocket() as firewall:
        # flannel used the same iptables, and its chains stay until the finish.
        old = k3s.POLICY_REMAINS
        may_be_legacy = not old_rules.chains(firewall, Remains.of_all([old, k3s.NETWORK.remains]))
        if may_be_legacy and _has_legacy_chain(legacy_tables.read("filter")[0], old.chains):
            return [], [_LEGACY_OF_K3S]
        removed = [f"chain {name}" for name in old_rules.remove(firewall, old)]
        sets, left = _remove_ipsets(firewall, old.ipsets)
        return removed + sets, left


def _has_rules(firewall: TransactionSocket, old: Remains) -> bool:
    """The ipsets outlive the rules in iptables-legacy."""
    return bool(old_rules.chains(firewall, old) or _ipsets(firewall, old.ipsets))


def _remove_ipsets(
    firewall: NetlinkSocket, prefixes: tuple[str, ...]
) -> tuple[list[str], list[str]]:
    left = sets = _ipsets(firewall, prefixes)
    for pause_s in _PAUSES_S:
        if left:
            time.sleep(pause_s)
            firewall.execute([Request(_DESTROY, 0, _HEAD + wire.text(_NAME, n)) for n in left])
            left = _ipsets(firewall, prefixes)
    removed = [f"ipset {name}" for name in sets if name not in left]
    return removed, [f"ipset {name}: a rule of iptables still uses it" for name in left]


def _has_legacy_rules() -> bool:
    tables = legacy_tables.read("filter")[0] + legacy_tables.read("nat")[0]
    has_comment = any(re.search(comment.encode(), tables) for comment in REMAINS.comments)
    return has_comment or _has_legacy_chain(tables, REMAINS.chains)


def _has_legacy_chain(tables: bytes, prefixes: tuple[str, ...]) -> bool:
    # The name of a chain follows the padded name of the target ERROR.
    return any(b"ERROR".ljust(30, b"\0") + prefix.encode() in tables for prefix in prefixes)


def _ipsets(kernel: NetlinkSocket, prefixes: tuple[str, ...]) -> list[str]:
    try:
        found = kernel.dump(Request(_LIST, 0, _HEAD + _ONLY_NAMES, "ipsets"))
    except NetlinkError as error:
        # The kernel has no ipsets.
        if error.errno == errno.EINVAL:
            return []
        raise
    names = {wire.read_text(objects.attributes(message)[_NAME]) for message in found}
    return sorted(name for name in names if name.startswith(prefixes))
