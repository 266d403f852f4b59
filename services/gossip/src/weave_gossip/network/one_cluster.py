"""Keeps two Kubernetes clusters out of one mesh. No I/O.

Each would take the other's unreachable nodes for deleted ones, and take over their addresses. A
Hello names the cluster by the UID of its namespace kube-system. A plain host names the cluster of
its peers, so that it cannot connect two. A peer that knows no cluster names none, and is accepted.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping

from weave_gossip.core.messages import Hello, Refusal, RefusalCode
from weave_gossip.core.status import PeerView
from weave_model.peer import PeerName

# From an accepted Hello until the documents of that peer have arrived.
CLAIM_S = 30.0


class OneCluster:
    """The cluster that this peer's mesh belongs to. `own_uid` is empty on a plain host."""

    def __init__(
        self,
        own_uid: Callable[[], str],
        peers: Mapping[PeerName, PeerView],
        clock: Callable[[], float],
    ) -> None:
        self._own_uid = own_uid
        self._peers = peers
        self._clock = clock
        self._claimed, self._claimed_until = "", clock()

    def uid(self) -> str:
        """Empty: no peer is known to run in a cluster."""
        claimed = self._claimed if self._clock() < self._claimed_until else ""
        return self._own_uid() or self._of_peers() or claimed

    def judge(self, hello: Hello) -> Refusal | None:
        """Refuses a peer of another cluster."""
        ours, theirs = self.uid(), hello.cluster_uid
        if not ours or not theirs or ours == theirs:
            return None
        reason = (
            f"{hello.nickname} is in the mesh of another Kubernetes cluster: its namespace"
            f" kube-system has the UID {theirs!r}, not {ours!r}. Two clusters cannot share a mesh"
        )
        advice = "" if self._own_uid() else ". A plain host leaves its cluster by `weave reset`"
        return Refusal(RefusalCode.CLUSTER, reason + advice)

    def accepted(self, hello: Hello) -> None:
        """From now on other clusters are refused, also in handshakes that run at the same time."""
        if hello.cluster_uid:
            self._claimed, self._claimed_until = hello.cluster_uid, self._clock() + CLAIM_S

    def _of_peers(self) -> str:
        """Unreachable peers count, too: their documents would go to the other cluster."""
        nodes = [peer for peer in self._peers.values() if peer.cluster_uid]
        counts = Counter(peer.cluster_uid for peer in [p for p in nodes if p.reachable] or nodes)
        return max(sorted(counts), key=counts.__getitem__, default="")
