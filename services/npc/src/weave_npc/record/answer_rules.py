"""The chains that copy DNS answers for the record. No packet waits for its copy.

They copy the replies from port 53 to any pod, and npc chooses the pods and the resolvers. So they
never change. Each pod has a limit below that of the node.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator

from weave_model.footprint import FOOTPRINT
from weave_model.prefix import Family
from weave_netlink.nftables import Code, Messages, SetFlag, decide
from weave_netlink.wire import Request
from weave_npc.core.enforcement.rules import End
from weave_npc.kernel import answer_rules, expressions
from weave_npc.kernel.base import BaseChain
from weave_npc.kernel.expressions import ADDRESS
from weave_npc.kernel.tally import ROOMY, SWEEP_S

LOG_GROUP, COPIED_BYTES = FOOTPRINT.log_group + 1, 0xFFFF
# Twice as much may come at once.
POD_BYTES_PER_S, _NODE_BYTES_PER_S = 128 << 10, 640 << 10
# Postrouting, after an answer has got the address that the pod asked, and before policies hold it.
_PLACE = 4, 249
_RATES, _COPY = "dns-rates", "dns-copy"
_ACCEPT = decide(Code.ACCEPT)


def sets(messages: Messages) -> Iterator[Request]:
    """Creates the limits of the pods."""
    flags = SetFlag.DYNAMIC | SetFlag.TIMEOUT
    for family in Family:
        name, key = f"{_RATES}{family}", [ADDRESS[family]]
        yield messages.set(name, key, flags, size=ROOMY, timeout_s=SWEEP_S, sweep_s=SWEEP_S)


def chains(to_pod: bytes) -> dict[str, BaseChain]:
    """All of them, by name. `to_pod` holds for a packet to the link of a pod."""
    port = expressions.payload(2, 0, 2) + expressions.compare(1, struct.pack(">H", 53))
    hook = (
        port + _ACCEPT,
        answer_rules.is_empty() + _ACCEPT,
        *(to_pod + each + decide(Code.GOTO, _COPY) for each in answer_rules.replies()),
    )
    of_pod, of_node = (
        expressions.limit(each, each, in_bytes=True)
        for each in (POD_BYTES_PER_S, _NODE_BYTES_PER_S)
    )
    copy = (
        expressions.is_family(family)
        + expressions.address(End.DESTINATION, family, 0)
        + expressions.refresh(f"{_RATES}{family}", expressions.of_element(of_pod))
        + of_node
        + expressions.log(LOG_GROUP, "dns", COPIED_BYTES)
        for family in Family
    )
    return {_COPY: BaseChain(tuple(copy)), "dns": BaseChain(hook, _PLACE)}
