"""Finds the pod of an ADD, also if the runtime starts it before its object has come."""

from __future__ import annotations

import logging

from weave_kubernetes.api import ApiAway, ApiRefused
from weave_model.attachment import AttachmentKey, Workload
from weave_model.errors import Aborted, NotReady
from weave_npc.config import Unknown
from weave_npc.core.cluster.world import World
from weave_npc.core.pods.interfaces import Admitted
from weave_npc.core.pods.marks import Addresses
from weave_npc.core.pods.own_pods import OwnPods, stand_in
from weave_npc.pods.api_watches import ApiWatches
from weave_policy.facts import Pod, PodKey

log = logging.getLogger(__name__)


class UnknownPods:
    """Asks the API server for each. `answer` says how a pod starts while it is down."""

    def __init__(self, watches: ApiWatches, own: OwnPods, world: World, answer: Unknown) -> None:
        self._watches = watches
        self._own = own
        self._world = world
        self._answer = answer
        # Interfaces whose pods the API server is asked for.
        self._asked: set[AttachmentKey] = set()

    async def admitted(
        self, interface: AttachmentKey, workload: Workload, addresses: Addresses
    ) -> Admitted:
        """The interface with its pod, or with a stand-in. Raises NotReady.

        Raises Aborted if the interface is removed in the meantime.
        """
        key = PodKey(workload.namespace, workload.name)
        away = None if self._find(key, workload) else await self._fetch(interface, key)
        if pod := self._find(key, workload):
            return Admitted(key, pod.uid, addresses, pod.labels)
        if away is None:
            raise NotReady(f"the API server does not know the pod {key} with uid {workload.uid}")
        return Admitted(self._without_api(key, away), workload.uid, addresses, {})

    def give_up(self, interface: AttachmentKey) -> None:
        """The interface is removed. Its removal can overtake its admission."""
        self._asked.discard(interface)

    def _find(self, key: PodKey, workload: Workload) -> Pod | None:
        pod = self._own.find(key)
        return pod if pod is not None and workload.uid in ("", pod.uid) else None

    async def _fetch(self, interface: AttachmentKey, key: PodKey) -> ApiAway | None:
        away = None
        self._asked.add(interface)
        try:
            await self._watches.fetch(key)
        except ApiAway as error:
            away = error
        except ApiRefused as error:
            # Not an outage: others can still write policies, which this node would not know.
            raise NotReady(f"the policies of pod {key} are not known: {error}") from error
        finally:
            is_wanted = interface in self._asked
            self._asked.discard(interface)
        if not is_wanted:
            raise Aborted(f"pod {key} was removed before its labels were known")
        return away

    def _without_api(self, key: PodKey, error: ApiAway) -> PodKey:
        """A stand-in for a pod whose labels are not known. Raises NotReady."""
        if not self._world.may_select(key.namespace):
            return stand_in(key, is_isolated=False)
        if self._answer is Unknown.RETRY:
            raise NotReady(f"the policies of pod {key} are not known: {error}") from error
        how = "isolated" if self._answer is Unknown.ISOLATE else "without policies"
        log.warning("pod %s starts %s: %s", key, how, error)
        return stand_in(key, is_isolated=self._answer is Unknown.ISOLATE)
