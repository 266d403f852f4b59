"""Ties the pods of this node to policies, from their start to their end.

The object of a pod can be gone while its processes still run. A new pod may even have the same
name. So a pod stays under its policies until the runtime has removed it.
"""

from __future__ import annotations

import logging
from dataclasses import replace

from weave_model.attachment import AttachmentKey, ContainerId, Workload
from weave_model.prefix import Prefix
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.facts import ISOLATED, OPEN, Pod, PodKey
from weave_npc.core.policies.policy import PodGroup, Policy, PolicyRef, Tier
from weave_npc.core.selector import EVERYTHING
from weave_npc.pods.admitted import (
    Admitted,
    Interfaces,
    boot_of,
    decode,
    encode,
    entry_name,
    key_of,
)
from weave_runtime.store import Store, StoreError

# The network of interfaces that no service has admitted. Their removal comes under another name.
_FOUND = "found"

log = logging.getLogger(__name__)


class Admission:
    """Ties attachments to pods. Belongs to one event loop."""

    def __init__(self, enforcement: Enforcement, store: Store, node: str, boot: str) -> None:
        self._enforcement = enforcement
        self._store = store
        self._node = node
        self._boot = boot
        self._admitted = Interfaces()
        # Interfaces that went before `load`. None: it is done.
        self._gone_early: set[AttachmentKey] | None = set()
        # Pods whose interface is gone, but not their object, with the addresses that they had.
        self._retired: dict[PodKey, tuple[Prefix, ...]] = {}

    def __len__(self) -> int:
        return len(self._admitted)

    async def load(self) -> None:
        """Takes over what was admitted before a restart. Call it once all pods are known."""
        entries = await self._store.load()
        # No pod survives a boot. The removal of its entry may be lost in a power cut.
        older = {key: None for key in entries if boot_of(entries[key]) not in ("", self._boot)}
        gone, self._gone_early = self._gone_early or set(), None
        for name, value in entries.items():
            key = key_of(name)
            if key in gone or name in older:
                continue
            admitted = self._named(decode(value))
            pod = self._enforcement.world.pods.get(admitted.pod)
            if pod is None or pod.uid != admitted.uid:
                self._keep_without_object(key, admitted)
            else:
                self._admitted.put(key, admitted)
                self._apply(admitted.pod)
        for pod in list(self._enforcement.world.pods.values()):
            self._find(pod)
        if older:
            try:
                await self._store.commit(older, until_boot=True)
            except StoreError as error:
                log.warning("pods of an earlier boot stay stored: %s", error)

    def find(self, workload: Workload) -> Pod | None:
        """The pod that the runtime means. None: its object is not known yet."""
        pod = self._enforcement.world.pods.get(PodKey(workload.namespace, workload.name))
        return pod if pod is not None and workload.uid in ("", pod.uid) else None

    def admit(
        self, key: AttachmentKey, pod: Pod, addresses: tuple[Prefix, ...]
    ) -> list[AttachmentKey]:
        """Applies policies to an interface, from the next change of the kernel on.

        Returns the interfaces that had one of the addresses before. They are gone, although no
        removal came.
        """
        found = (other for other in self._admitted.of(pod.key) if other.network == _FOUND)
        replaced = sorted({*self._admitted.of(*addresses), *found} - {key})
        former = self._admitted.get(key)
        self._admitted.put(key, Admitted(pod.key, pod.uid, addresses, dict(pod.labels)))
        for other in replaced:
            self.retire(other)
        if former is not None and former.pod != pod.key:
            self._apply(former.pod)
        if pod.key.namespace not in (ISOLATED, OPEN):
            # Its sandbox may be replaced.
            self._enforcement.expect(pod.key)
        self._apply(pod.key)
        self._retired.pop(pod.key, None)
        return replaced

    async def keep(self, key: AttachmentKey) -> None:
        """Stores an admission or its end. A restart knows it when this returns. Raises
        StoreError."""
        admitted = self._admitted.get(key)
        value = encode(admitted, self._boot) if admitted else None
        # No pod survives a power cut.
        await self._store.commit({entry_name(key): value}, until_boot=True)

    def retire(self, key: AttachmentKey) -> bool:
        """Ends the policies of an interface that is gone. False: it was unknown."""
        if self._gone_early is not None:
            self._gone_early.add(key)
        admitted = self._admitted.pop(key)
        if admitted is None:
            return False
        self._apply(admitted.pod)
        if admitted.pod in self._enforcement.world.pods:
            self._retired[admitted.pod] = admitted.addresses
        return True

    def retired(self) -> tuple[Pod, ...]:
        """The pods whose objects outlast a DEL, each with the addresses that it has lost."""
        return tuple(
            Pod(key, addresses=lost, uid=pod.uid)
            for key, had in self._retired.items()
            if (pod := self._enforcement.world.pods.get(key))
            and (lost := tuple(each for each in had if each not in pod.addresses))
        )

    def stand_in(self, key: PodKey, *, isolated: bool) -> Pod:
        """Replaces a pod until its object comes. No policy of the cluster selects it."""
        namespace = ISOLATED if isolated else OPEN
        pod = Pod(PodKey(namespace, str(key)), node=self._node)
        closed = PolicyRef("isolation of", ISOLATED, "unknown pods")
        subject = PodGroup(ISOLATED, EVERYTHING)
        self._enforcement.put_policy(
            Policy(closed, Tier.NETWORK_POLICY, subject, ingress=(), egress=())
        )
        self._enforcement.put_pod(pod)
        return pod

    def put_pod(self, pod: Pod) -> None:
        """The object of a pod came or changed."""
        former = self._enforcement.world.pods.get(pod.key)
        if former is not None and former.node == self._node and former.uid != pod.uid:
            # No event has told the end of the pod that had this name.
            self.remove_pod(pod.key)
        if lost := self._retired.get(pod.key):
            # Its status still has them, but the next pod may have them, too.
            pod = replace(pod, addresses=tuple(each for each in pod.addresses if each not in lost))
        self._enforcement.put_pod(pod)
        # Of the pods that were there at the start, most run already.
        if self._gone_early is None and pod.node == self._node:
            self._enforcement.expect(pod.key)
        if pod.uid and pod.node == self._node:
            for key, admitted in self._admitted.of(_without_object(pod.key, pod.uid)).items():
                # Late events of an earlier pod with this name may have separated them. The uid
                # alone proves nothing, because tenants can write the one of a static pod.
                self.admit(key, pod, admitted.addresses)
        for namespace in (ISOLATED, OPEN):
            stand_in = PodKey(namespace, str(pod.key))
            if stand_in in self._enforcement.world.pods:
                for key, admitted in self._admitted.of(stand_in).items():
                    self.admit(key, pod, admitted.addresses)
                self._enforcement.remove_pod(stand_in)
        self._find(pod)

    def _find(self, pod: Pod) -> None:
        """Ties a running pod to its policies. It may have started without npc, or the store was
        lost."""
        if self._gone_early is not None or pod.node != self._node or not pod.addresses:
            return
        if pod.key in self._retired or self._admitted.of(pod.key, *pod.addresses):
            return
        log.info("pod %s is already running: its policies apply from now on", pod.key)
        name = ContainerId(f"{pod.key.namespace}.{pod.key.name}")
        self.admit(AttachmentKey(_FOUND, name, "eth0"), pod, pod.addresses)
        self._enforcement.doubt(pod.addresses)

    def _named(self, admitted: Admitted) -> Admitted:
        """The pod itself, if its object has come in the meantime. Otherwise the same."""
        if admitted.pod.namespace not in (ISOLATED, OPEN):
            return admitted
        namespace, _, name = admitted.pod.name.partition("/")
        pod = self._enforcement.world.pods.get(PodKey(namespace, name))
        if pod is not None:
            return Admitted(pod.key, pod.uid, admitted.addresses, dict(pod.labels))
        self.stand_in(PodKey(namespace, name), isolated=admitted.pod.namespace == ISOLATED)
        return admitted

    def remove_pod(self, key: PodKey) -> None:
        """The object of a pod is gone; its interfaces keep their policies.

        Only those that no service has admitted lose them, because no removal would come.
        """
        self._retired.pop(key, None)
        for each, admitted in self._admitted.of(key).items():
            if each.network == _FOUND:
                self._admitted.pop(each)
            else:
                self._keep_without_object(each, admitted)
        self._apply(key)
        self._enforcement.remove_pod(key)

    def _keep_without_object(self, interface: AttachmentKey, admitted: Admitted) -> None:
        """Ties an interface to its pod as it was."""
        key = _without_object(admitted.pod, admitted.uid)
        self._enforcement.put_pod(Pod(key, admitted.labels, node=self._node, uid=admitted.uid))
        self._admitted.put(interface, replace(admitted, pod=key))
        self._apply(key)
        # No policy selects it as a peer any more.
        self._enforcement.remove_pod(key)

    def _apply(self, pod: PodKey) -> None:
        of_pod = [each.addresses for each in self._admitted.of(pod).values()]
        addresses = tuple(address for listed in of_pod for address in listed)
        if addresses:
            self._enforcement.admit(pod, addresses)
        else:
            self._enforcement.retire(pod)
            if pod.namespace in (ISOLATED, OPEN):
                self._enforcement.remove_pod(pod)


def _without_object(key: PodKey, uid: str) -> PodKey:
    """The key of a pod whose object is gone, or replaced by that of a new pod. No object has it."""
    return PodKey(key.namespace, f"{key.name} ({uid})")
