"""Reads the tables of nftables.

Only a process with NET_ADMIN may do this, and the command has none on Kubernetes. So the router
passes on the kernel's messages, and pyroute2 decodes them (docs/adr/0005).
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from typing import Any, ClassVar

from pyroute2.netlink.marshal import Marshal
from pyroute2.netlink.nfnetlink import NFNL_SUBSYS_NFTABLES, nftsocket

from weave.router.v1 import router_pb2
from weave_cli.diagnosis.verify.seen import Element, Table
from weave_client import Node, errors_of

# On a busy node the router needs a few seconds for a large table.
_TIMEOUT_S = 20.0


def read(node: Node, sets: Mapping[str, Iterable[str]]) -> dict[str, Table]:
    """The tables with these names and sets. Others are missing in the result.

    Raises ServiceError.
    """
    found = {}
    for name, wanted in sets.items():
        request = router_pb2.ReadFirewallRequest(table=name, sets=wanted)
        with errors_of("router"):
            answer = node.router.ReadFirewall(request, timeout=_TIMEOUT_S)
        if answer.payload:
            found[name] = _table(answer.payload, wanted)
    return found


class _Marshal(Marshal):  # type: ignore[misc]
    msg_map: ClassVar = {
        NFNL_SUBSYS_NFTABLES << 8 | number: kind
        for number, kind in nftsocket.AsyncNFTSocket.policy.items()
    }


def _table(messages: bytes, wanted: Iterable[str]) -> Table:
    chains, hooked, rules = set(), set(), Counter[str]()
    sets = defaultdict[str, list[Element]](list, {name: [] for name in wanted})
    for message in _Marshal().parse(messages):
        if isinstance(message, nftsocket.nft_chain_msg):
            chains.add(message.get_attr("NFTA_CHAIN_NAME"))
            if message.get_attr("NFTA_CHAIN_HOOK"):
                hooked.add(message.get_attr("NFTA_CHAIN_NAME"))
        elif isinstance(message, nftsocket.nft_rule_msg):
            rules[message.get_attr("NFTA_RULE_CHAIN")] += 1
        else:
            elements = message.get_attr("NFTA_SET_ELEM_LIST_ELEMENTS") or ()
            sets[message.get_attr("NFTA_SET_ELEM_LIST_SET")] += map(_element, elements)
    return Table({name: rules[name] for name in chains}, frozenset(hooked), sets)


def _element(element: Any) -> Element:
    data = element.get_attr("NFTA_SET_ELEM_DATA")
    verdict = data.get_attr("NFTA_DATA_VERDICT") if data else None
    return Element(
        bytes(element.get_attr("NFTA_SET_ELEM_KEY").get_attr("NFTA_DATA_VALUE")),
        verdict.get_attr("NFTA_VERDICT_CHAIN") if verdict else "",
        # It is the only flag that elements of our sets have.
        is_end=bool(element.get_attr("NFTA_SET_ELEM_FLAGS")),
    )
