"""An API server with pods and a cache that can lag, and the product's follower in front of it."""

import random
from dataclasses import replace

from weave_kubernetes.answers import WatchEvent
from weave_kubernetes.follower import Follower
from weave_npc.core.pods.watches import ALL


class Api:
    def __init__(self):
        self.version = 1
        self.pods = {}
        self.nodes = {}
        # It grows with each change of a Node.
        self.node_changes = 0
        self.events = []
        # The version at which the cache for lists has stopped. None: it is current.
        self.cached = None

    def put(self, pod):
        self.pods[pod.key] = pod
        self._note("MODIFIED", pod)

    def delete(self, key):
        self._note("DELETED", self.pods.pop(key))

    def put_node(self, node):
        if self.nodes.get(node.name) != node:
            self.nodes[node.name] = node
            self.node_changes += 1

    def change_node(self, name, **changes):
        if any(getattr(self.nodes[name], field) != value for field, value in changes.items()):
            self.put_node(replace(self.nodes[name], **changes))

    def remove_node(self, name):
        del self.nodes[name]
        self.node_changes += 1

    def state(self, version):
        found = {}
        for at, kind, pod in self.events:
            if at <= version:
                found[pod.key] = pod if kind != "DELETED" else None
        return filter(None, found.values())

    def _note(self, kind, pod):
        # Objects of other kinds use up versions, too.
        self.version += 2
        self.events.append((self.version - 1, kind, pod))


class Watch:
    """The client, the codec and the listener of one `Follower`."""

    def __init__(self, api, scope, directory, on_event):
        self._api, self._scope, self._directory, self._on_event = api, scope, directory, on_event
        path = f"/pods?spec.nodeName={scope}" if scope != ALL else "/pods"
        after = directory.wanted[scope]
        self._follower = Follower(self, path, self, self, random.Random(0), after)
        self.must_list = True
        self._seen = self._most = 0

    def advance(self, most):
        """Lists, or delivers at most so many events."""
        if self.must_list:
            self.must_list, self._seen = False, 0
            _run(self._follower.read_list())
        elif self._seen < len(self._api.events):
            self._most = most
            _run(self._follower._watch())

    async def pages(self, _path, _decode, *, may_be_stale=False):
        return self._list((may_be_stale and self._api.cached) or self._api.version)

    async def newest_version(self, _path):
        return str(self._api.version)

    async def watch(self, _path, version, _lasts_s, on_open):
        on_open()
        while self._most and self._seen < len(self._api.events):
            at, kind, pod = self._api.events[self._seen]
            self._seen += 1
            if at > int(version) and self._scope in (ALL, pod.node):
                self._most -= 1
                yield WatchEvent(kind, str(at), self._keyed(pod))

    page = None

    def event(self, line):
        return line

    def listed(self, items):
        self._directory.listed(self._scope, items, self._follower.version)
        self._on_event()

    def changed(self, event):
        is_deleted = event.kind == "DELETED"
        self._directory.changed(self._scope, event.item, int(event.version), is_deleted=is_deleted)
        self._on_event()

    def _list(self, version):
        pods = (pod for pod in self._api.state(version) if self._scope in (ALL, pod.node))
        return list(map(self._keyed, pods)), str(version)

    def _keyed(self, pod):
        is_own = self._scope == self._directory.node
        return pod if is_own else replace(pod, key=pod.key._replace(peer=pod.node))


def _run(coroutine):
    try:
        coroutine.send(None)
    except StopIteration:
        return
    raise RuntimeError("the follower has waited for something")
