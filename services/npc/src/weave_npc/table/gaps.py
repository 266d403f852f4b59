"""Reports the times in which the kernel did not have the policies of this node's pods."""

from __future__ import annotations

import logging
import time

from weave_npc.cluster.events import EventWriter, Notice
from weave_npc.cluster.objects import PolicyObject
from weave_policy.policy import PolicyRef

REASON = "WeavePolicyGap"

log = logging.getLogger(__name__)


class Gaps:
    """Their number and length since the start. Each leaves an Event at the Node."""

    def __init__(self, events: EventWriter, node: str) -> None:
        self._events = events
        # As with the kubelet's Events, `kubectl describe node` takes the name for the uid.
        self._about = PolicyObject(PolicyRef("Node", "", node), node)
        self.count = 0
        self.seconds = 0.0

    def add(self, seconds: float, is_exact: bool) -> None:
        """A gap has ended. Its length is an upper limit if npc has not seen it begin."""
        self.count += 1
        self.seconds += seconds
        length = f"{seconds:.3f} s" if is_exact else f"at most {seconds:.1f} s"
        text = (
            f"network policies were not in force for {length}, because another program "
            "removed or changed the nftables table inet weave-npc"
        )
        log.warning("%s", text)
        self._events.tell(Notice(self._about, REASON, text, str(time.time()), api_version="v1"))
