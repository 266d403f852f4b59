"""The one owner of "which pod has this address". Nothing else writes pods into the enforcement.

1. The node of a pod says which addresses it has, from the ADD to the DEL.
2. Its labels come from the API server or from its node's document, whichever is newer, and never
   from anything older than what has been in force.
3. A node whose document is in doubt is watched at the API server.

`api`, and `auto` in a small cluster, watch all nodes. `mesh` doubts only documents that would break
the second rule. The reasons are in docs/adr/0019-pods-in-the-mesh.md.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping

from weave_model.attachment import AttachmentKey
from weave_model.peer import PeerName
from weave_model.ring import RingView
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.pods.documents import Documents, Reader
from weave_npc.core.pods.interfaces import Admitted
from weave_npc.core.pods.marks import Marks, Stamp
from weave_npc.core.pods.other_pods import OtherPods, Pods, PodSource, Snapshot
from weave_npc.core.pods.own_pods import Local, OwnPods
from weave_npc.core.pods.watches import ALL, LARGE, Watches
from weave_policy.facts import ISOLATED, OPEN, Node, Pod, PodKey
from weave_policy.policy import PodGroup, Policy, PolicyRef, Tier
from weave_policy.selector import EVERYTHING

_ISOLATION = Policy(
    PolicyRef("isolation of", ISOLATED, "unknown pods"),
    Tier.NETWORK_POLICY,
    PodGroup(ISOLATED, EVERYTHING),
    ingress=(),
    egress=(),
)
_PRUNE_S = 600.0


class PodDirectory:
    """A scope is ALL, or the name of a node. The keys of other nodes' pods name their origin."""

    def __init__(
        self,
        enforcement: Enforcement,
        node: str,
        source: PodSource,
        reader: Reader,
        marks: Marks,
        spread_s: float,
    ) -> None:
        self._enforcement = enforcement
        self._world, self._nodes = enforcement.world, enforcement.world.nodes
        self._source = source
        self._marks = marks
        self._watches = Watches(spread_s)
        self._locals: dict[PodKey, dict[PodKey, Local]] = {}
        self._prune_at = 0.0
        self.node = node
        self.documents = Documents(reader, marks)
        self.own = OwnPods(node, marks)
        self.others = OtherPods(source, self._nodes, self.documents, marks)
        # The scopes to watch, each with the oldest version that its next list may have.
        self.wanted = {node: self.own.version}
        # Until then the kernel must keep the former pods.
        self.is_settled = False
        # Pods that ran before their policies applied. The shell takes them.
        self.found: list[PodKey] = []

    @property
    def is_large(self) -> bool:
        """Whether `auto` takes labels from the mesh."""
        return self._source is PodSource.AUTO and len(self._nodes) > LARGE

    @property
    def reason(self) -> str:
        """Why these scopes are watched."""
        if self._source is PodSource.AUTO and len(self._nodes) <= LARGE:
            return f"the cluster has at most {LARGE} nodes"
        if ALL in self.wanted and self.others.takes_labels and (doubted := self.others.doubts):
            return f"the mesh may lack pods of {len(doubted)} nodes, such as {min(doubted)}"
        reason = f"the cluster has {len(self._nodes)} nodes" if self.is_large else "as configured"
        watched = ", ".join(sorted(self.wanted.keys() - {ALL, self.node}))
        return f"{reason}; the API server for {watched}" if watched else reason

    def tick(self, now: float, *, has_mesh: bool, is_following: bool) -> None:
        """Updates `wanted` and `is_settled`. Call it each second, once all Nodes are known.

        `has_mesh`: gossip and ipam have answered. `is_following`: the API server does.
        """
        others, watches, is_starting = self.others, self._watches, not self.is_settled
        doubts, has_pods = others.doubts, bool(self.own.interfaces.all)
        if self.is_large and not others.takes_labels:
            others.takes_labels = True
            self._settle(list(self._nodes))
        if not self.is_large and self._source is not PodSource.MESH:
            scopes = watches.follow_all()
            others.takes_labels &= ALL not in others.listed
        elif is_starting and (
            (self._source is PodSource.MESH and not has_mesh)
            or watches.is_waiting(now, doubts, has_mesh=has_mesh, has_pods=has_pods)
        ):
            return
        else:
            scopes = watches.plan(now, doubts, is_starting=is_starting, is_following=is_following)
        ended = self.wanted.keys() - scopes - {self.node}
        others.listed -= ended
        self._settle(list(others.snapshots) if ALL in ended else ended)
        self.wanted = {
            scope: self.wanted[scope] if scope in self.wanted else self._oldest(scope)
            for scope in (self.node, *sorted(scopes))
        }
        self.is_settled |= others.listed >= self.wanted.keys()
        if has_mesh and not is_starting and now >= self._prune_at:
            peers = map(str, self.documents.of_peer)
            self._marks.keep_only({self.node, *self._nodes, *others.in_force, *peers})
        if is_starting or now >= self._prune_at:
            self._prune_at = now + _PRUNE_S

    def listed(self, scope: str, pods: Iterable[Pod], version: int) -> None:
        """Takes all pods of a scope. Only after a restore of etcd is the version too low."""
        if scope not in self.wanted:
            return
        is_restored, self.wanted[scope] = version < self.wanted[scope], version
        others = self.others
        others.listed.add(scope)
        if scope == self.node:
            self.own.listed(pods, version)
            self._settle_own()
            # No later version would replace these. Their nodes come in doubt instead.
            for node in [n for n in others.snapshots if is_restored and not others.is_watched(n)]:
                del others.snapshots[node]
                self._settle([node])
            return
        by_node: defaultdict[str, Pods] = defaultdict(dict)
        for pod in pods:
            by_node[pod.node][pod.key] = pod
        known = by_node, self._nodes, others.in_force, others.snapshots
        nodes = set[str]().union(*known) if scope == ALL else {scope}
        for node in nodes - {"", self.node}:
            others.snapshots[node] = Snapshot(by_node[node], version)
            if is_restored:
                self._marks[node] = self._marks[node]._replace(version=0, contradicted=0)
        self._settle(nodes)

    def changed(self, scope: str, pod: Pod, version: int, *, is_deleted: bool = False) -> None:
        """Takes an event of a scope."""
        if scope not in self.others.listed:
            return
        self.wanted[scope] = version
        if scope == self.node:
            self.own.changed(pod, version, is_deleted=is_deleted)
            self._settle_own()
        elif pod.node not in ("", self.node):
            pods, before = self.others.snapshots.get(pod.node, Snapshot({}, 0))
            is_same = pods.get(pod.key) == pod and before >= self._marks[pod.node].version
            self.others.snapshots[pod.node] = Snapshot(pods, version)
            if is_deleted:
                pods.pop(pod.key, None)
            elif is_same:
                return
            else:
                pods[pod.key] = pod
            self._settle([pod.node])

    def fetched(self, pod: Pod, version: int) -> None:
        """Takes a pod of this node that was asked for, because its ADD came before its event."""
        self.own.fetched(pod, version)
        self._settle_own()

    def follow_node(self, old: Node | None, new: Node | None) -> None:
        """A Node has changed in the enforcement."""
        peer_of = self.others.peer_of
        if not (old and new) or old.publisher != new.publisher or peer_of(old) != peer_of(new):
            self._settle({each.name for each in (old, new) if each})
        elif new.name != self.node:
            self.others.judge(new.name)

    def hear(self, peer: PeerName, stamp: Stamp, payload: bytes) -> None:
        """Takes the document of a peer."""
        former = self.documents.of_peer.get(peer)
        nodes = self.documents.hear(peer, stamp, payload)
        if former is not None and not former.is_behind:
            self.others.note_losses(former, self.documents.of_peer[peer])
        self._settle(nodes)

    def lose(self, peer: PeerName) -> None:
        """Gossip has no document of a peer any more."""
        self._settle(self.documents.lose(peer))

    def hear_away(self, peer: PeerName, *, is_away: bool) -> None:
        """The agent of a peer says whether its npc is down."""
        (self.others.away.add if is_away else self.others.away.discard)(peer)
        self._judge([peer])

    def reach(self, peers: set[PeerName]) -> None:
        """Takes the peers that gossip reaches: none while it is down."""
        before, self.others.reached = self.others.reached, peers
        self._judge(before ^ peers)

    def learn_ring(self, ring: RingView) -> None:
        """Takes the changed ring of one family."""
        self._settle(self.documents.learn_ring(ring))

    def restore(
        self, entries: Mapping[AttachmentKey, Admitted], ended: Iterable[AttachmentKey]
    ) -> None:
        """Takes the stored interfaces, before all other inputs. Those in `ended` are gone."""
        for key, admitted in entries.items():
            self.own.add(key, admitted)
        self.own.unstored -= {key for key in entries if self.own.interfaces.all.get(key)}
        for key in ended:
            self.own.delete(key)

    def add(self, key: AttachmentKey, admitted: Admitted) -> None:
        """Takes an ADD."""
        self.own.add(key, admitted)
        self._settle_own()

    def delete(self, key: AttachmentKey) -> None:
        """Takes a DEL."""
        self.own.delete(key)
        self._settle_own()

    def _oldest(self, scope: str) -> int:
        marks = self._marks.all.values() if scope == ALL else [self._marks[scope]]
        return max((mark.version for mark in marks), default=0)

    def _judge(self, peers: Iterable[PeerName]) -> None:
        for node in self.documents.nodes_of(peers) - {"", self.node}:
            self.others.judge(node)

    def _settle(self, nodes: Iterable[str]) -> None:
        """New pods come before the former ones go, so an address that stays is never missing."""
        for node in sorted({*nodes} - {"", self.node}):
            before = self.others.settle(node)
            after = self.others.in_force.get(node, {})
            for key, pod in after.items():
                if (former := before.get(key)) is pod or former == pod:
                    # Otherwise it would be in memory twice.
                    after[key] = former
                else:
                    self._enforcement.put_pod(pod)
            for key in before.keys() - after.keys():
                # Its peer may have another node name now.
                if self._world.pods.get(key, before[key]).node == node:
                    self._enforcement.remove_pod(key)
            self._displace(after.values())

    def _displace(self, pods: Iterable[Pod]) -> None:
        """The status of a dead node's pod keeps an address that another node has taken over."""
        for address in (each for pod in pods for each in pod.addresses):
            if len(holders := self._world.pods_at(address)) > 1:
                self._settle(self.others.displace(holders, address, self.node))

    def _settle_own(self) -> None:
        while self.own.touched and self.node in self.others.listed:
            name = next(iter(self.own.touched))
            del self.own.touched[name]
            before, after = self._locals.pop(name, {}), self.own.settle(name)
            for key, local in after.items():
                if local != before.get(key):
                    self._put_local(local, before.get(key))
            for key in before.keys() - after.keys():
                self._enforcement.retire(key)
                self._enforcement.remove_pod(key)
            if after:
                self._locals[name] = after
            self._displace(local.pod for local in after.values())

    def _put_local(self, local: Local, former: Local | None) -> None:
        enforcement, pod = self._enforcement, local.pod
        if pod.key.namespace == ISOLATED:
            enforcement.put_policy(_ISOLATION)
        if not pod.addresses:
            enforcement.retire(pod.key)
        enforcement.put_pod(pod)
        if pod.addresses:
            enforcement.admit(pod.key, pod.addresses)
        if local.is_found and not (former and former.is_found):
            enforcement.doubt(pod.addresses)
            self.found.append(pod.key)
        if local.is_orphan:
            enforcement.remove_pod(pod.key)
        elif pod.key.namespace not in (ISOLATED, OPEN):
            # Its sandbox may come, or be replaced.
            enforcement.expect(pod.key)
