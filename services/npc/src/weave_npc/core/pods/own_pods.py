"""The pods of this node. Their objects give the labels, and ADD and DEL give the addresses.

An object can come after the ADD, and be gone while the pod's processes still run. A new pod may
even have the same name. So an interface keeps the last labels of its pod until its DEL.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

from weave_model.attachment import AttachmentKey, ContainerId
from weave_npc.core.pods.addresses import identity
from weave_npc.core.pods.interfaces import Admitted, Interfaces
from weave_npc.core.pods.marks import Lost, Marks, joined, without
from weave_policy.facts import ISOLATED, OPEN, Pod, PodKey

# The network of interfaces that no service has admitted. Their removal comes under another name.
_FOUND = "found"
# Of a pod whose sandbox is replaced again and again, besides those in its status.
_MOST_LOST = 8


class Local(NamedTuple):
    """A pod in force, with the addresses of its interfaces."""

    pod: Pod
    # Its object is gone, so no policy selects it as a peer.
    is_orphan: bool = False
    # It ran before its policies applied.
    is_found: bool = False


class OwnPods:
    """Each input adds names to `touched`. The directory calls `settle` for them."""

    def __init__(self, node: str, marks: Marks) -> None:
        self._node = node
        self._marks = marks
        self._objects: dict[PodKey, Pod] = {}
        # Objects that were read for an ADD, each with a version that the watch has not reached.
        self._fetched: dict[PodKey, tuple[int, Pod]] = {}
        self.interfaces = Interfaces()
        self.touched: dict[PodKey, None] = {}
        # The interfaces whose entries in the store are out of date. The shell takes them.
        self.unstored: set[AttachmentKey] = set()
        # What the mesh gets. It has only what the watch has delivered, so that it has one version.
        self.published: dict[PodKey, Pod] = {}
        # It grows when a new document is due, also if later changes undo each other.
        self.edition = 0

    @property
    def version(self) -> int:
        """That of the last event."""
        return self._marks[self._node].version

    @property
    def lost(self) -> Lost:
        """The addresses that pods have lost while their objects exist."""
        return self._marks[self._node].lost

    def find(self, key: PodKey) -> Pod | None:
        """The newest known object with this name."""
        return self._fetched[key][1] if key in self._fetched else self._objects.get(key)

    def listed(self, pods: Iterable[Pod], version: int) -> None:
        """Takes all objects."""
        self.touched |= dict.fromkeys(self._objects)
        self._objects = {pod.key: pod for pod in pods}
        self.touched |= dict.fromkeys((*self._objects, *(PodKey(*key[:2]) for key in self.lost)))
        self.edition += 1
        self._advance(version)

    def changed(self, pod: Pod, version: int, *, is_deleted: bool) -> None:
        """Takes an event."""
        self._objects[pod.key] = pod
        if is_deleted:
            del self._objects[pod.key]
        self.touched[pod.key] = None
        self._advance(version)

    def fetched(self, pod: Pod, version: int) -> None:
        """Takes an object that a request has returned, unless the watch is further."""
        if version > max(self.version, self._fetched.get(pod.key, (0,))[0]):
            self._fetched[pod.key] = version, pod
            self.touched[pod.key] = None

    def add(self, key: AttachmentKey, admitted: Admitted) -> None:
        """Takes an interface. Those that had its addresses are gone, although no DEL came."""
        found = (other for other in self.interfaces.of(admitted.pod) if other.network == _FOUND)
        for other in {*self.interfaces.of(*admitted.addresses), *found, key}:
            self.delete(other)
        self._put(key, admitted)
        self.touched[_name(admitted)] = None
        pod = *_name(admitted)[:2], admitted.uid
        left = without(self.lost.get(pod, ()), admitted.addresses)
        self._set_lost(joined({}, {**self.lost, pod: left}))

    def delete(self, key: AttachmentKey) -> None:
        """Ends an interface. An unknown one changes nothing."""
        if admitted := self.interfaces.all.get(key):
            self._put(key, None)
            name = _name(admitted)
            of_pod, pod = (name.namespace, name.name, admitted.uid), self.find(name)
            lost = joined(self.lost, {of_pod: admitted.addresses}).get(of_pod, ())
            shown = tuple(each for each in lost[:-_MOST_LOST] if pod and each in pod.addresses)
            self._set_lost({**self.lost, of_pod: shown + lost[-_MOST_LOST:]})
            self.touched[name] = None
            self.edition += 1

    def settle(self, name: PodKey) -> dict[PodKey, Local]:
        """The pods in force that have this name."""
        pod = self.find(name)
        self._tie(name, pod)
        locals_ = {name: Local(replace(pod, addresses=()))} if pod else {}
        for key, each in self.interfaces.of(*_aliases(name)).items():
            is_orphan = each.pod == name and (pod is None or pod.uid != each.uid)
            # No object has such a name.
            at = PodKey(name.namespace, f"{name.name} ({each.uid})") if is_orphan else each.pod
            had, _, _ = locals_.get(at) or Local(Pod(at, each.labels, (), (), self._node, each.uid))
            has = replace(had, addresses=had.addresses + each.addresses)
            locals_[at] = Local(has, is_orphan, key.network == _FOUND)
        watched = self._objects.get(name)
        self._publish(name, watched)
        uids = {each.uid for each in (pod, watched) if each}
        if watched and watched == self.published.get(name):
            # Its status has the present addresses.
            uids.remove(watched.uid)
        self._set_lost({k: v for k, v in self.lost.items() if k[:2] != name[:2] or k[2] in uids})
        return locals_

    def _tie(self, name: PodKey, pod: Pod | None) -> None:
        """Ties the interfaces with a name to its object. The uid alone proves nothing, because
        tenants can write the one of a static pod."""
        for key, each in self.interfaces.of(*_aliases(name)).items():
            if pod and (each.uid == pod.uid or (each.pod != name and not each.uid)):
                self._put(key, Admitted(name, pod.uid, each.addresses, pod.labels))
            elif key.network == _FOUND:
                # No DEL would come. Another pod may have waited for the addresses.
                self._put(key, None)
                self.touched |= dict.fromkeys(self._objects)
        if pod is None or any(each.uid == pod.uid for each in self.interfaces.of(name).values()):
            return
        # It may have started without npc, or the store was lost.
        addresses = without(pod.addresses, self.lost.get(identity(pod), ()))
        if addresses and not self.interfaces.of(*addresses):
            key = AttachmentKey(_FOUND, ContainerId(f"{name.namespace}.{name.name}"), "eth0")
            self._put(key, Admitted(name, pod.uid, addresses, pod.labels))

    def _publish(self, name: PodKey, pod: Pod | None) -> None:
        own = (each for each in self.interfaces.of(name).values() if pod and each.uid == pod.uid)
        addresses = tuple(address for each in own for address in each.addresses)
        if pod is None or not addresses:
            self.edition += self.published.pop(name, None) is not None
        elif (running := replace(pod, addresses=addresses)) != self.published.get(name):
            self.published[name] = running
            self.edition += 1

    def _put(self, key: AttachmentKey, admitted: Admitted | None) -> None:
        if admitted != self.interfaces.all.get(key):
            self.interfaces.put(key, admitted)
            if key.network != _FOUND:
                self.unstored.add(key)

    def _set_lost(self, lost: Lost) -> None:
        self._marks[self._node] = self._marks[self._node]._replace(lost=lost)

    def _advance(self, version: int) -> None:
        self._marks[self._node] = self._marks[self._node]._replace(version=version)
        for key in [key for key, (at, _) in self._fetched.items() if at <= version]:
            del self._fetched[key]
            self.touched[key] = None


def stand_in(name: PodKey, *, is_isolated: bool) -> PodKey:
    """The key of a pod until its object comes. No policy of the cluster selects it."""
    return PodKey(ISOLATED if is_isolated else OPEN, str(name))


def _aliases(name: PodKey) -> tuple[PodKey, ...]:
    return name, stand_in(name, is_isolated=True), stand_in(name, is_isolated=False)


def _name(admitted: Admitted) -> PodKey:
    if admitted.pod.namespace in (ISOLATED, OPEN):
        return PodKey(*admitted.pod.name.partition("/")[::2])
    return admitted.pod
