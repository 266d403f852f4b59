"""Names firewalld's reverse path filter for IPv6, before it has dropped a packet.

A decrypted VXLAN packet has the underlay address of its peer as source, but comes from WireGuard.
So a strict filter drops it. `tunnel_check` finds any such filter, but only by its drops.
"""

from __future__ import annotations

from weave_model.prefix import Family
from weave_netlink.transactions import TransactionSocket
from weave_router.core.encryption import Mode
from weave_router.core.planner.tunnels import preferred
from weave_router.core.trust import covers
from weave_router.kernel.firewall import objects
from weave_router.node.node import Node
from weave_router.node.problems import Problem
from weave_runtime.tasks.cancelling import in_thread
from weave_runtime.tasks.pulse import pulse

CHAIN = "inet", "firewalld", "filter_PREROUTING"
ADVICE = (
    "set `IPv6_rpfilter=no` in /etc/firewalld/firewalld.conf, and run `systemctl restart firewalld`"
)
_TEXT = f"the reverse path filter of firewalld drops encrypted packets over IPv6: {ADVICE}"
_SOURCE = "reverse path filter"
_FIRST_LOOK_S, _LOOK_S = 1.0, 5.0
# linux/netfilter/nf_tables.h: NFTA_FIB_FLAGS, and NFTA_FIB_F_SADDR with NFTA_FIB_F_IIF. The loose
# filter lacks the second flag.
_FIB_FLAGS, _STRICT = 3, 0b1001


async def report(node: Node) -> None:
    """Follows the filter forever."""
    check = node.problems.self_check("look for the reverse path filter of firewalld")
    while True:
        with check.attempt():
            drops = encrypts_over_ipv6(node) and await in_thread(is_strict)
            node.problems.tell(_SOURCE, [Problem("reverse-path-filter", _TEXT)] if drops else [])
        await pulse(_LOOK_S if node.data_path.is_host_examined else _FIRST_LOOK_S)


def encrypts_over_ipv6(node: Node) -> bool:
    """Whether a tunnel does, or would to a first peer with addresses like those of this node."""
    if node.paths.own.mode is Mode.OFF or node.lacks():
        return False
    options, paths = node.options(), node.peer_paths()
    if paths:
        ends = [(peer.underlay, paths[peer.name].hop) for peer in node.others if peer.name in paths]
        hops = [(underlay, hop.address) for underlay, hop in ends if hop]
    else:
        hops = [(node.own.underlay, preferred(options, node.own.underlay)[0])]
    return any(
        address.family is Family.IPV6
        and not covers(node.paths.subnets, underlay + options.underlay)
        for underlay, address in hops
    )


def is_strict() -> bool:
    """Whether firewalld has that filter now. Blocks, and raises OSError."""
    with TransactionSocket() as kernel:
        rules = objects.rules(kernel, *CHAIN)
    return any(
        name == "fib" and objects.number(parts[_FIB_FLAGS]) & _STRICT == _STRICT
        for rule in rules
        for name, parts in rule.expressions
    )
