"""Leaves other programs a second without transactions of nftables.

`nft` and `iptables` begin again whenever any table changes while they read. So a pod that gets new
addresses all the time would stop kube-proxy. On a busy node, the answers with new addresses for
such pods wait during the last second of each period.
"""

from __future__ import annotations

from collections import Counter

from weave_model.prefix import Prefix

PERIOD_S, QUIET_S = 10.0, 1.0
# Answers with new addresses in one period. Above these numbers a node or a pod is busy.
_OF_NODE, _OF_POD = 20, 3


def quiet_for_s(now_s: float) -> float:
    """For how long the quiet second goes on. 0: it has not begun."""
    rest_s = PERIOD_S - now_s % PERIOD_S
    return rest_s if rest_s <= QUIET_S else 0.0


class Pace:
    """Counts the answers with new addresses."""

    def __init__(self) -> None:
        self._period = 0.0
        self._counts: Counter[Prefix] = Counter()

    def delay_s(self, pod: Prefix, now_s: float) -> float:
        """Counts one, and returns how long its transaction must wait."""
        if self._period != now_s // PERIOD_S:
            self._period = now_s // PERIOD_S
            self._counts.clear()
        self._counts[pod] += 1
        is_busy = self._counts[pod] > _OF_POD and self._counts.total() > _OF_NODE
        return quiet_for_s(now_s) if is_busy else 0.0
