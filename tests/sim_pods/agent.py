"""One agent: the product's directory and codec, with models of the driver, gossip and the disk."""

from dataclasses import replace

from tests.sim_pods.api import Watch
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.pods.directory import PodDirectory
from weave_npc.core.pods.documents import Head
from weave_npc.core.pods.interfaces import Admitted
from weave_npc.core.pods.marks import Marks
from weave_npc.core.pods.watches import LARGE, OUTDATED_S, SPREAD_S
from weave_npc.pods import pod_documents
from weave_runtime.rpc.replication import NPC_AWAY

# How long it takes until a fault is noticed.
HANG_S, STALE_S, TAINT_S, AWAY_S, REACH_S = 42, 5, 3, 30, 10


class Agent:
    def __init__(self, cluster, name, peer, source):
        self.cluster, self.name, self.peer, self.source = cluster, name, peer, source
        # Each is the time at which the fault ends.
        self.npc_down = self.gossip_down = self.no_api = self.no_kubelet = 0
        # When it has last had a working npc, and an answer of the API server.
        self.was_ready = self.heard = 0
        self.notices_in = STALE_S
        # gossip's documents by peer and key, and those on its disk.
        self.documents, self.saved_documents = {}, {}
        self.stamp = 1, 0
        self.met = {}
        self.stored_marks, self.stored_interfaces = {}, {}
        self.directory = None

    def has(self, fault):
        return self.cluster.now < getattr(self, fault)

    @property
    def is_ready(self):
        return self.directory is not None and self.is_enforcing

    def step(self):
        cluster, now = self.cluster, self.cluster.now
        if self.has("npc_down"):
            self.directory = None
        elif self.directory is None:
            self._start()
        if self.directory is not None:
            work = [self._follow_api, self._follow_mesh, self._tick]
            cluster.rng.shuffle(work)
            for each in work:
                each()
            self._publish()
        self.was_ready = now if self.is_ready else self.was_ready
        if not self.has("no_api"):
            cluster.api.change_node(self.name, is_agent_unready=now - self.was_ready >= TAINT_S)
        if self.is_ready or now - self.was_ready >= AWAY_S:
            self._write(NPC_AWAY, None if self.is_ready else b"")

    def add(self, key, pod, addresses):
        """Returns whether the ADD has succeeded."""
        api, directory = self.cluster.api, self.directory
        known = directory.own.find(pod.key)
        if (known is None or known.uid != pod.uid) and not self.has("no_api"):
            directory.fetched(api.pods[pod.key], api.version)
            known = directory.own.find(pod.key)
        if known is None or known.uid != pod.uid:
            return False
        directory.add(key, Admitted(pod.key, pod.uid, addresses, dict(known.labels)))
        return True

    def changed(self):
        """As the driver does after each input. The kernel may get this state."""
        self.stored_marks |= self._marks.take_changes()
        own = self.directory.own
        while own.unstored:
            key = own.unstored.pop()
            self.stored_interfaces[key] = own.interfaces.all.get(key)
        if self.is_enforcing:
            self.cluster.judge.look(self)

    def restart_gossip(self, *, loses_all):
        own = {key: each for key, each in self.documents.items() if key[0] == self.peer}
        self.documents = own | {
            key: each
            for key, each in self.saved_documents.items()
            if key not in own and not loses_all
        }
        self.stamp, self.met = (self.stamp[0] + 1, 0), {}

    def _start(self):
        self.enforcement, self._marks = Enforcement(), Marks(self.stored_marks)
        spread_s = self.cluster.rng.uniform(*SPREAD_S)
        self.directory = PodDirectory(
            self.enforcement, self.name, self.source, pod_documents.Reader(), self._marks, spread_s
        )
        self.directory.restore(
            {key: each for key, each in self.stored_interfaces.items() if each}, ()
        )
        self.watches, self._told, self._node_changes = {}, {}, None
        self._written = self._ring = self._settled_at = None
        self.is_enforcing, self.heard = False, self.cluster.now

    def _follow_api(self):
        api, rng, world = self.cluster.api, self.cluster.rng, self.enforcement.world
        if self.has("no_api"):
            return
        self.heard = self.cluster.now
        if self._node_changes != api.node_changes:
            self._node_changes = api.node_changes
            for name in sorted(api.nodes.keys() | world.nodes.keys()):
                before, after = world.nodes.get(name), api.nodes.get(name)
                if before is not after:
                    self.enforcement.put_node(after) if after else self.enforcement.remove_node(
                        name
                    )
                    self.directory.follow_node(before, after)
            self.changed()
        for scope in self.directory.wanted:
            if scope not in self.watches:
                self.watches[scope] = Watch(api, scope, self.directory, self.changed)
            self.watches[scope].advance(rng.choice((0, 1, 9, 9, 9, 9)))

    def _follow_mesh(self):
        directory, now = self.directory, self.cluster.now
        if self._ring is not self.cluster.ring:
            self._ring = self.cluster.ring
            directory.learn_ring(self._ring)
        is_down = self.has("gossip_down")
        reached = {p for p, at in self.met.items() if now - at < REACH_S and not is_down}
        directory.reach(reached)
        if is_down or self._told == self.documents:
            return
        for peer, key in sorted(self._told.keys() | self.documents.keys()):
            document = self.documents.get((peer, key))
            if document == self._told.get((peer, key)):
                continue
            if key:
                directory.hear_away(peer, is_away=bool(document) and document[1] is not None)
            elif document:
                directory.hear(peer, *document)
            else:
                directory.lose(peer)
        self._told = dict(self.documents)
        self.changed()

    def _tick(self):
        directory, now = self.directory, self.cluster.now
        if self._node_changes is None:
            return
        has_mesh = bool(self._ring and self._told)
        directory.tick(now, has_mesh=has_mesh, is_following=now - self.heard < self.notices_in)
        self.watches = {s: each for s, each in self.watches.items() if s in directory.wanted}
        if directory.is_settled and not self.is_enforcing:
            self._settled_at = self._settled_at or now
            self.is_enforcing = has_mesh or now - self._settled_at >= 3
        self.changed()

    def _publish(self):
        directory, api = self.directory, self.cluster.api
        if self.name not in directory.others.listed or self.has("gossip_down"):
            return
        own = directory.own
        is_outdated = self.cluster.now - self.heard >= OUTDATED_S
        if self._written != (own.edition, is_outdated):
            self._written = own.edition, is_outdated
            head = Head(self.name, own.version, is_outdated=is_outdated, retired=own.lost)
            payload, _ = pod_documents.write(head, [p for _, p in sorted(own.published.items())])
            self._write("", payload)
        if len(api.nodes) > LARGE and not self.has("no_api") and not api.nodes[self.name].publisher:
            api.put_node(replace(api.nodes[self.name], publisher=self.peer))

    def _write(self, key, payload):
        before = self.documents.get((self.peer, key), (None, None))[1]
        if payload != before and not self.has("gossip_down"):
            self.stamp = self.stamp[0], self.stamp[1] + 1
            self.documents[self.peer, key] = self.stamp, payload
