"""A directory of pods with the real codec, and short ways to give it inputs."""

import itertools
from dataclasses import replace

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.pods.addresses import identity
from weave_npc.core.pods.directory import PodDirectory
from weave_npc.core.pods.documents import Head
from weave_npc.core.pods.interfaces import Admitted
from weave_npc.core.pods.marks import Marks
from weave_npc.core.pods.other_pods import PodSource
from weave_npc.core.pods.watches import ALL
from weave_npc.pods import pod_documents
from weave_policy.facts import Node

NODE = "n1"
A, B = PeerName(b"\x02\0\0\0\0\x0a"), PeerName(b"\x02\0\0\0\0\x0b")
LOW, HIGH = Prefix.parse("10.32.0.0/13"), Prefix.parse("10.40.0.0/13")
SPREAD_S = 5
_COUNTER = itertools.count(1)


def ring(*blocks):
    return RingView(Prefix.parse("10.32.0.0/12"), tuple(OwnedBlock(*each) for each in blocks))


RING = ring((LOW, A), (HIGH, B))


def document(node, *pods, retired=(), version=None, **head):
    lost = {identity(pod): pod.addresses for pod in retired}
    version = next(_COUNTER) if version is None else version
    return pod_documents.write(Head(node, version, retired=lost, **head), pods)[0]


class Scene:
    """The node n1. The peer A is the node a, and B is b."""

    def __init__(self, source=PodSource.API, marks=None, node=NODE):
        self.enforcement, self.marks = Enforcement(), marks or Marks({})
        self.world, self.now = self.enforcement.world, 0
        self.directory = PodDirectory(
            self.enforcement, node, source, pod_documents.Reader(), self.marks, SPREAD_S
        )

    def start(self, *own_pods):
        self.directory.listed(self.directory.node, own_pods, next(_COUNTER))
        return self

    def with_mesh(self):
        self.directory.learn_ring(RING)
        self.directory.reach({A, B})
        self.node("a", peer=str(A), publisher=A)
        self.node("b", peer=str(B), publisher=B)
        return self

    def node(self, name, **fields):
        before, after = self.world.nodes.get(name), Node(name, **fields)
        self.enforcement.put_node(after)
        self.directory.follow_node(before, after)

    def tick(self, seconds=0, *, has_mesh=True, is_following=True):
        """Returns the other nodes that are watched after this time."""
        for step in range(seconds + 1):
            self.now += bool(step)
            self.directory.tick(self.now, has_mesh=has_mesh, is_following=is_following)
        return self.directory.wanted.keys() - {NODE}

    def list(self, *pods):
        """Answers the lists that the directory waits for."""
        for scope in self.tick() - self.directory.others.listed:
            selected = [_remote(pod) for pod in pods if scope in (ALL, pod.node)]
            self.directory.listed(scope, selected, next(_COUNTER))
        self.tick()

    def api(self, pod, *, is_deleted=False):
        for scope in self.directory.wanted.keys() & {ALL, pod.node}:
            keyed = pod if scope == self.directory.node else _remote(pod)
            self.directory.changed(scope, keyed, next(_COUNTER), is_deleted=is_deleted)

    def mesh(self, peer, *pods, **head):
        self.hear(peer, document({A: "a", B: "b"}[peer], *pods, **head))

    def hear(self, peer, payload):
        self.directory.hear(peer, (1, next(_COUNTER)), payload)

    def add(self, key, pod, *addresses):
        self.directory.add(key, Admitted(pod.key, pod.uid, addresses, dict(pod.labels)))

    def addresses(self):
        return {key.name: each.addresses for key, each in self.world.pods.items()}

    def labels(self):
        return [each.labels for each in self.world.pods.values()]


def _remote(pod):
    return replace(pod, key=pod.key._replace(peer=pod.node))
