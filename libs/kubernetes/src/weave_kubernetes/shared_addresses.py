"""Explains why other nodes cannot tell a Node from its twins. No I/O.

Nodes may share a virtual address, as long as each also has one of its own.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

_NAMES = 5


def explain(
    addresses: Sequence[str], holders: Mapping[str, Collection[str]], *, is_cut_off: bool
) -> str:
    """The fault of the Node with `addresses`, or empty. `holders`: the Nodes of each address.

    An own address in the other family may be enough. `is_cut_off` says that it is not.
    """
    own = [each for each in addresses if len(holders[each]) == 1]
    shared = [each for each in addresses if all((":" in each) != (":" in mine) for mine in own)]
    if not shared or (own and not is_cut_off):
        return ""
    names = sorted(holders[shared[0]])
    more = f" and {len(names) - _NAMES} more" if len(names) > _NAMES else ""
    return (
        f"the Nodes {', '.join(names[:_NAMES])}{more} share the address {shared[0]}: set"
        " `--node-ip` of each kubelet to an address of its own that the other nodes reach,"
        " or delete a Node whose machine is gone"
    )
