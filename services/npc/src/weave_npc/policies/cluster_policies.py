"""Follows ClusterNetworkPolicy, whose CRD can come, change and go at any time.

A watch of the CRD tells which version to follow. Without the right for that, npc asks for each
version in turn. All versions show the same objects, so the answer 404 says only that one version is
not served. The known policies stay until the CRD itself is gone.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from http import HTTPStatus
from typing import NamedTuple

from weave_kubernetes.api import ApiClient, Object, WatchEvent
from weave_kubernetes.follower import Listener
from weave_kubernetes.freshness import CheckedFollower, Lapse
from weave_kubernetes.lost_policies import DEFINITION
from weave_kubernetes.mirror import Mirror
from weave_npc.cluster.policy_objects import PackedPolicy, cluster_policies
from weave_policy.cluster_policy import API_VERSIONS, GROUP, KIND
from weave_runtime.tasks.backoff import Backoff
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

RESOURCE = "clusternetworkpolicies"
_NAME = f"{RESOURCE}.{GROUP}"
# The longest pause between two rounds. All nodes together ask at most 50 times a second.
POLL_S, _POLL_PER_NODE_S = 1.0, 0.04
# Without the right to read it, a CRD counts as gone if no version is served for so long.
GONE_S = 60.0
_ASK_FOR_RIGHT_S = 60.0


class _Definition(NamedTuple):
    # Those that npc can read, the newest first.
    served: tuple[str, ...] = ()
    # An open watch keeps the former schema for some seconds, and so lacks new fields.
    generation: int = 0
    exists: bool = False


class ClusterPolicies:
    """Tells a listener about the policies. `nodes` gives the size of the cluster."""

    def __init__(
        self,
        api: ApiClient,
        listener: Listener[PackedPolicy],
        nodes: Callable[[], int],
        rng: random.Random,
    ) -> None:
        # Those of the policies, by name.
        self.uids: dict[str, str] = {}
        # Is set when a policy or the CRD changes.
        self.has_news = asyncio.Event()
        self._api = api
        self._listener = listener
        self._nodes = nodes
        self._rng = rng
        # None: npc could not read it.
        self._definition: _Definition | None = None
        self._changed = asyncio.Event()
        self._follower: CheckedFollower[PackedPolicy] | None = None
        self._following = Retried(f"follow {KIND}")
        # The listener has this many policies. None: it has had no list.
        self._count: int | None = None
        self._unserved_since: float | None = None

    @property
    def lapse(self) -> Lapse | None:
        """See `CheckedFollower`."""
        return self._follower.lapse if self._follower else None

    async def run(self) -> None:
        """Follows until it is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._follow_definition())
            await is_set_within(self._changed, POLL_S)
            while True:
                self._changed.clear()
                following = tasks.create_task(self._follow(self._definition))
                await self._changed.wait()
                await cancel_until_done(following)

    def listed(self, items: list[PackedPolicy]) -> None:
        """See `Listener`."""
        self._count, self._unserved_since = len(items), None
        self.uids = {each.about.ref.name: each.about.uid for each in items}
        self.has_news.set()
        self._following.succeeded()
        self._listener.listed(items)

    def changed(self, event: WatchEvent[PackedPolicy]) -> None:
        """See `Listener`."""
        self._count = (self._count or 0) + {"ADDED": 1, "DELETED": -1}.get(event.kind, 0)
        about = event.item.about
        if event.kind == "DELETED":
            self.uids.pop(about.ref.name, None)
        else:
            self.uids[about.ref.name] = about.uid
        self.has_news.set()
        self._listener.changed(event)

    def away(self) -> None:
        """See `Listener`."""
        self._listener.away()

    async def _follow_definition(self) -> None:
        def take(found: dict[str, _Definition]) -> None:
            self._take(found.get(_NAME, _Definition()))

        mirror = Mirror(self._api, DEFINITION, _read_definition, take, self._rng)
        while True:
            await mirror.run(until=(HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND))
            self._take(None)
            await asyncio.sleep(_ASK_FOR_RIGHT_S)

    def _take(self, definition: _Definition | None) -> None:
        if definition != self._definition or self._follower is None:
            self._definition = definition
            self._changed.set()
            self.has_news.set()

    async def _follow(self, definition: _Definition | None) -> None:
        """Returns if only a change of the definition can bring policies."""
        served = definition.served if definition else ()
        backoff = Backoff(longest_s=float("inf"))
        while True:
            for version in served[:1] or API_VERSIONS:
                path, codec = f"/apis/{version}/{RESOURCE}", cluster_policies(version)
                self._follower = CheckedFollower(self._api, path, codec, self, self._rng)
                await self._follower.run(until=(HTTPStatus.NOT_FOUND,))
            if not self._has_none(definition):
                self._note_failure(served)
            elif self._count != 0 or self._following.failure:
                self.listed([])
            if definition and not served:
                return
            longest_s = max(POLL_S, _POLL_PER_NODE_S * self._nodes())
            await asyncio.sleep(min(backoff.next_s(), longest_s))

    def _has_none(self, definition: _Definition | None) -> bool:
        """Whether a round without a served version means that no policy is to be enforced."""
        if definition:
            # `unenforced` reports policies that npc has never been able to read.
            return not definition.exists or not (definition.served or self._count)
        now = asyncio.get_running_loop().time()
        if self._unserved_since is None:
            # The served version may have changed between the two requests.
            self._unserved_since = now
            return False
        return not self._count or now - self._unserved_since >= GONE_S

    def _note_failure(self, served: tuple[str, ...]) -> None:
        if served or self._count:
            versions = " or ".join(served[:1] or API_VERSIONS)
            reason = f"the cluster does not serve {versions}, so the last known policies stay"
            self._following.failed(reason, is_lasting=True)


def _read_definition(raw: Object) -> _Definition:
    conditions = (raw.get("status") or {}).get("conditions") or ()
    is_established = any((c["type"], c["status"]) == ("Established", "True") for c in conditions)
    names = {f"{GROUP}/{each['name']}" for each in raw["spec"]["versions"] if each["served"]}
    served = tuple(each for each in API_VERSIONS if each in names and is_established)
    return _Definition(served, raw["metadata"].get("generation", 0), exists=True)
