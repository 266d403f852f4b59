"""Decides which changes in the nftables chains of other programs concern the router."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable

from weave_netlink.nftables import Kind
from weave_nftables.monitor import Event
from weave_router.core.rules.ruleset import FOREIGN_COMMENT

KINDS = Kind.NEW_CHAIN, Kind.DELETE_CHAIN, Kind.NEW_RULE, Kind.DELETE_RULE


def concerns_us(
    event: Event,
    watched: Container[tuple[str, str]],
    watchers: Iterable[Callable[[str, str], bool]] = (),
) -> bool:
    """`watched` has table and name of the chains whose rules decide the places of ours. Each of
    the `watchers` says whether a new rule in a chain matters."""
    # kube-proxy changes chains all day. Only chains at a hook can drop packets that we forward.
    if event.kind in (Kind.NEW_CHAIN, Kind.DELETE_CHAIN):
        return event.has_hook
    if event.kind is Kind.NEW_RULE and any(each(event.table, event.chain) for each in watchers):
        return True
    # Our rule in a foreign chain has this comment.
    return (event.table, event.chain) in watched or FOREIGN_COMMENT.encode() in event.payload
