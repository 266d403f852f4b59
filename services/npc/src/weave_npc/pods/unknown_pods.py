"""Finds pods that the runtime starts before their objects have come."""

from __future__ import annotations

import logging

from weave_kubernetes.api import ApiAway, ApiRefused
from weave_model.attachment import AttachmentKey, Workload
from weave_model.errors import Aborted, NotReady
from weave_npc.config import Unknown
from weave_npc.core.cluster.world import World
from weave_npc.core.facts import Pod, PodKey
from weave_npc.pods.admission import Admission
from weave_npc.pods.cluster import Cluster

log = logging.getLogger(__name__)


class UnknownPods:
    """Asks the API server for each. `answer` says how a pod starts while it is down."""

    def __init__(
        self, cluster: Cluster, admission: Admission, world: World, answer: Unknown
    ) -> None:
        self._cluster = cluster
        self._admission = admission
        self._world = world
        self._answer = answer
        # Interfaces whose pods the API server is asked for.
        self._asked: set[AttachmentKey] = set()

    async def find(self, interface: AttachmentKey, workload: Workload) -> Pod:
        """The pod from the API server, or a stand-in. Raises NotReady.

        Raises Aborted if the interface is removed in the meantime.
        """
        key = PodKey(workload.namespace, workload.name)
        away: ApiAway | None = None
        self._asked.add(interface)
        try:
            pod = await self._cluster.fetch_pod(key)
        except ApiAway as error:
            pod, away = None, error
        except ApiRefused as error:
            # Not an outage: others can still write policies, which this node would not know.
            raise NotReady(f"the policies of pod {key} are not known: {error}") from error
        finally:
            is_wanted = interface in self._asked
            self._asked.discard(interface)
        if not is_wanted:
            raise Aborted(f"pod {key} was removed before its labels were known")
        if away is not None:
            return self._without_api(key, away)
        if pod is None or workload.uid not in ("", pod.uid):
            raise NotReady(f"the API server does not know the pod {key} with uid {workload.uid}")
        return pod

    def give_up(self, interface: AttachmentKey) -> None:
        """The interface is removed. Its removal can overtake its admission."""
        self._asked.discard(interface)

    def _without_api(self, key: PodKey, error: ApiAway) -> Pod:
        """A stand-in for a pod whose labels are not known. Raises NotReady."""
        if not self._world.may_select(key.namespace):
            return self._admission.stand_in(key, isolated=False)
        match self._answer:
            case Unknown.RETRY:
                raise NotReady(f"the policies of pod {key} are not known: {error}") from error
            case Unknown.OPEN:
                log.warning("pod %s starts without policies: %s", key, error)
                return self._admission.stand_in(key, isolated=False)
            case Unknown.ISOLATE:
                log.warning("pod %s starts isolated: %s", key, error)
                return self._admission.stand_in(key, isolated=True)
