"""Names the firewall rules of a former pod network. They still act on the packets of our pods.

The router does not remove them, because it cannot know that their program has ended.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from weave_netlink.transactions import TransactionSocket
from weave_router.kernel.firewall import legacy_tables, objects
from weave_router.node.node import Node
from weave_router.node.problems import Problem
from weave_runtime.tasks.cancelling import in_thread
from weave_runtime.tasks.pulse import pulse

# How the names of its iptables chains and nftables tables begin, and what they can do.
_PROGRAMS = {
    "flannel": (("FLANNEL-", "flannel-ipv"), "masquerade packets between pods"),
    "kube-router": (("KUBE-ROUTER-", "KUBE-POD-FW-", "KUBE-NWPLCY-"), "apply outdated policies"),
    "Calico": (("cali-", "calico"), "drop or masquerade packets of pods"),
    "Cilium": (("CILIUM_",), "masquerade packets between pods"),
    "kindnet": (("KIND-MASQ-AGENT", "kindnet-"), "masquerade packets between pods"),
}
_REMEDY = (
    "If that program no longer runs, reboot this node, and leave its rules out of saved ones. "
    "If it runs, turn it off"
)
_LOOK_S = 15.0
_LEGACY_TABLES = Path("/proc/thread-self/net/ip_tables_names")
# In iptables-legacy, the name of a chain follows the padded name of the target ERROR.
_LEGACY_CHAIN = b"ERROR".ljust(30, b"\0")


async def report(node: Node) -> None:
    """Returns when the host has none. In a migration the old network has a right to its rules."""
    check = node.problems.self_check("look for the rules of a former network")
    while True:
        found: list[Problem] = []
        if not node.host.old_ranges:
            with check.attempt():
                found = list(problems(await in_thread(_names)))
            node.problems.tell("leftovers", found)
            if not (found or check.failure):
                return
        await pulse(_LOOK_S)


def problems(names: Iterable[str]) -> Iterator[Problem]:
    """One for each program that has one of these chains and tables."""
    ordered = sorted(names)
    for program, (beginnings, harm) in _PROGRAMS.items():
        if name := next((each for each in ordered if each.startswith(beginnings)), ""):
            text = f"this node has firewall rules of {program}, such as {name}, which can {harm}"
            yield Problem("leftover", text, remedy=_REMEDY)


def _names() -> set[str]:
    with TransactionSocket() as kernel:
        names = {name for each in objects.chains(kernel) for name in (each.table, each.name)}
    # To read a table that is not in use would create it.
    with suppress(OSError):
        for table in _LEGACY_TABLES.read_text().split():
            chains = legacy_tables.read(table)[0].split(_LEGACY_CHAIN)[1:]
            names.update(each.partition(b"\0")[0].decode(errors="replace") for each in chains)
    return names
