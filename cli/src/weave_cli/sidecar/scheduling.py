"""Keeps new pods away from a Node that cannot add them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from weave_cli.sidecar.migration import uses_old_network
from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused, Object
from weave_kubernetes.pauses import Pauses
from weave_kubernetes.taints import NOT_READY, set_not_ready
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

RETRY_S = 2.0
# Other programs change taints, too, and a Node that is registered again has none.
_RECHECK_S = {True: 30.0, False: 600.0}
# The pauses grow from this one. Karpenter may add its startup taints after the agent has started.
_FIRST_RECHECK_S = 10.0
_PREFLIGHT_S = 0.5
_KEY_VARIABLE = "WEAVE_KUBE_NOT_READY_TAINT"
# The next agent waits for the end of this one.
_HAND_OVER_S = 5.0

log = logging.getLogger(__name__)


class Scheduling:
    """Owns the taint `key` of one Node. One that another network serves never has it."""

    def __init__(
        self,
        api: ApiClient,
        node: str,
        namespace: str,
        name: str = "weave-net",
        *,
        is_migrating: bool = False,
        key: str = NOT_READY,
        owns_node: Callable[[], bool | None] = lambda: True,
    ) -> None:
        """While `owns_node` returns None, the taint stays as it is."""
        self._owns_node = owns_node
        self._key = key
        self._is_migrating = is_migrating
        self._api = api
        self._node = node
        self.daemon_set = f"/apis/apps/v1/namespaces/{namespace}/daemonsets/{name}"
        self._is_wanted: bool | None = None
        self._changed = asyncio.Event()

    def keep_pods_away(self, is_wanted: bool) -> None:
        """Asks for the taint, or for its removal. Never blocks."""
        if is_wanted is not self._is_wanted:
            self._is_wanted = is_wanted
            self._changed.set()

    async def run(self) -> None:
        """Runs until cancelled."""
        await self._changed.wait()
        pauses, recheck_s = Pauses(RETRY_S), _FIRST_RECHECK_S
        updating = Retried(f"update the taint {self._key}")
        while True:
            while self._owns_node() is None:  # noqa: ASYNC110 - another process decides
                await asyncio.sleep(_PREFLIGHT_S)
            self._changed.clear()
            is_wanted = bool(self._is_wanted)
            pause_s = min(recheck_s, _RECHECK_S[is_wanted])
            recheck_s = max(recheck_s, 2 * pause_s)
            try:
                await self._set(self._key, is_wanted=is_wanted)
            except (ApiAway, ApiRefused) as error:
                updating.failed(error)
                pause_s = pauses.next_s()
            else:
                pauses.reset()
                updating.succeeded()
            await is_set_within(self._changed, pause_s)

    async def hand_over(self) -> None:
        """No pod can be added until the next agent runs, whose image may never arrive. So this one
        leaves the taint, if there is a next one, and with its key."""
        try:
            async with asyncio.timeout(_HAND_OVER_S):
                key = await self._key_of_successor()
                await self._set(key or self._key, is_wanted=bool(key))
        except (ApiAway, ApiRefused, TimeoutError) as error:
            log.warning("the taint %s stays as it is: %s", self._key, str(error) or "no answer")

    async def _key_of_successor(self) -> str:
        """Empty: there is none."""
        try:
            agents = await self._api.request("GET", self.daemon_set)
        except ApiRefused:
            # It is deleted.
            return ""
        containers = {c["name"]: c for c in agents["spec"]["template"]["spec"]["containers"]}
        if "deletionTimestamp" in agents["metadata"]:
            return ""
        given = {each["name"]: each.get("value") for each in containers["weave"].get("env", ())}
        return given.get(_KEY_VARIABLE) or NOT_READY

    async def _set(self, key: str, *, is_wanted: bool) -> None:
        if (is_ours := self._owns_node()) is None:
            return
        is_wanted = is_wanted and is_ours

        def is_exempt(node: Object) -> bool:
            nonlocal is_wanted
            is_wanted = not uses_old_network(node, is_migrating=self._is_migrating)
            return not is_wanted

        if await set_not_ready(self._api, self._node, key, is_wanted=is_wanted, unless=is_exempt):
            log.info("%s the taint %s:NoSchedule", "added" if is_wanted else "removed", key)
