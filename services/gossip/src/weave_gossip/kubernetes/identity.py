"""Finds the UID of the namespace kube-system, which tells this cluster from all others.

That namespace cannot be deleted, and no account can choose its UID. The store keeps the UID for a
restart while the API server is unreachable.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused
from weave_kubernetes.pauses import Pauses
from weave_model.errors import StartError
from weave_runtime.store import Store, StoreError

log = logging.getLogger(__name__)

KEY = "cluster-uid"
NAMESPACE = "/api/v1/namespaces/kube-system"
_FIRST_RETRY_S = 1.0
_LONGEST_REFUSED_S = 300.0


class Identity:
    """The UID of this cluster."""

    def __init__(self, api: ApiClient, store: Store) -> None:
        self._api = api
        self._store = store
        self._is_confirmed = False
        # Empty while it is not known.
        self.uid = ""

    async def start(self, timeout_s: float) -> None:
        """Asks the API server once. Without an answer, the stored UID applies."""
        self.uid = (await self._store.load(KEY)).get(KEY, b"").decode(errors="replace")
        try:
            async with asyncio.timeout(timeout_s):
                await self._ask()
        except ApiRefused as error:
            log.warning("cannot tell this cluster from others by its namespace: %s", error)
        except ApiAway, TimeoutError:
            # The list of Nodes logs the outage.
            pass

    async def follow(self, on_answer: Callable[[], None]) -> None:
        """Asks until the API server has answered."""
        away, refused = Pauses(_FIRST_RETRY_S), Pauses(_FIRST_RETRY_S, _LONGEST_REFUSED_S)
        pauses = away
        while not self._is_confirmed:
            await asyncio.sleep(pauses.next_s())
            try:
                await self._ask()
            except (ApiAway, ApiRefused) as error:
                pauses = away if isinstance(error, ApiAway) else refused
        on_answer()

    async def _ask(self) -> None:
        namespace = await self._api.request("GET", NAMESPACE)
        stored, found = self.uid, str(namespace["metadata"].get("uid", ""))
        if stored and found and stored != found:
            # The next start finds that, too, and sets the state aside.
            raise StartError("the stored state belongs to another cluster: gossip must start again")
        self.uid = found
        self._is_confirmed = True
        if self.uid != stored:
            try:
                await self._store.commit({KEY: self.uid.encode()})
            except StoreError as error:
                log.warning("could not store the UID of the cluster: %s", error)
