"""Finds out whether the stored state comes from this cluster and this Node.

`kubeadm reset` leaves the state, and a machine image may contain it. It would bring the name, the
range and the ring of a stranger. So a machine without pods sets it aside and becomes a new peer.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
from collections.abc import Callable, Mapping
from pathlib import Path

from weave_gossip.config import Config
from weave_gossip.kubernetes import identity
from weave_gossip.kubernetes.configmap import ConfigMapCoordination
from weave_gossip.kubernetes.membership import check_entry, stored_uids
from weave_gossip.state import stored as state
from weave_gossip.state.machine import Machine
from weave_gossip.state.stored import Loaded
from weave_gossip.state.stored_ranges import used_ranges
from weave_installer.ranges import keeper
from weave_installer.ranges.choice import contradicts, joined
from weave_kubernetes.api import ACCOUNT_DIR, ApiAway, ApiClient, ApiRefused
from weave_kubernetes.pauses import Pauses
from weave_kubernetes.survey import NODES, prefixes
from weave_model.errors import DomainError
from weave_runtime.observability.logs import once_per
from weave_runtime.rpc.coordination import CoordinationAwayError
from weave_runtime.store import Store, former_state, unreadable

log = logging.getLogger(__name__)
log.addFilter(once_per(60))

# A hash of the cluster's CA certificate. It is known without the API server, but it can change.
CA_KEY = "cluster-ca"
# How long a start asks if nothing points to another cluster.
ASK_S = 2.0
RETRY_S = 1.0
_LONGEST_RETRY_S = 5.0
# How many Nodes are asked for if the state does not name its cluster.
_WITNESSES = 20
_OTHER_CLUSTER = "belongs to another cluster"


class Origin:
    """Judges the state before anything else reads it. `machine` is None for a shared store."""

    def __init__(
        self,
        api: ApiClient,
        store: Store,
        config: Config,
        machine: Machine | None,
        *,
        has_pods: Callable[[], bool] = former_state.has_pods,
        account_dir: Path = ACCOUNT_DIR,
    ) -> None:
        self._api = api
        self._store = store
        self._config = config
        self._machine = machine
        self._has_pods = has_pods
        self._ca = _hash_of(account_dir / "ca.crt")

    async def settle(self) -> bool:
        """Returns whether the store now names the peer, whatever the kernel says.

        Waits while pods of another cluster run. Raises StoreError.
        """
        await unreadable.set_aside(self._store, self._config.state_dir, check_entry)
        entries = await self._store.load()
        stored = state.peek(entries)
        reason = await self._why_foreign(stored, entries) if stored else ""
        if stored and reason:
            while self._has_pods():
                log.warning(
                    "the stored state %s, and pods with its addresses still run: waiting for "
                    "their end. Delete them, or reboot the machine",
                    reason,
                )
                await asyncio.sleep(RETRY_S)
            log.warning("the stored state %s: starting as a new peer", reason)
            new = dict([state.new_name_entry(), (CA_KEY, self._ca)])
            folder = self._config.state_dir
            await former_state.set_aside(self._store, folder, state.STATE_FORMAT, stored.name, new)
        elif reason is not None and entries.get(CA_KEY) != self._ca:
            await self._store.commit({CA_KEY: self._ca})
        return stored is not None and not self._has_pods()

    async def _why_foreign(self, stored: Loaded, entries: Mapping[str, bytes]) -> str | None:
        """Empty: the state is ours. None: the API server has not answered."""
        is_idle, writer = not self._has_pods(), state.machine_of(entries)
        if is_idle and writer.node not in ("", self._config.kube_node):
            return f"was copied from another machine, or this Node had the name {writer.node}"
        must_know = is_idle and entries.get(CA_KEY) != self._ca
        pauses = Pauses(RETRY_S, _LONGEST_RETRY_S)
        while True:
            try:
                async with asyncio.timeout(None if must_know else ASK_S):
                    return await self._ask(stored, entries, is_idle=is_idle)
            except (ApiAway, CoordinationAwayError, TimeoutError) as error:
                if not must_know:
                    return None
                log.warning("waiting to learn whether the state is of this cluster: %s", error)
                await asyncio.sleep(pauses.next_s())

    async def _ask(self, stored: Loaded, entries: Mapping[str, bytes], *, is_idle: bool) -> str:
        was = entries.get(identity.KEY, b"").decode(errors="replace")
        now = await self._uid(identity.NAMESPACE)
        is_other = bool(was and now) and was != now
        if not (is_idle or is_other):
            return ""
        nodes, own = stored_uids(entries), self._config.kube_node
        own_uid = await self._uid(f"{NODES}/{own}")
        is_same_node = nodes.get(own) == own_uid
        if is_other:
            return f"{_OTHER_CLUSTER}, whose namespace kube-system has the UID {was}"
        if own in nodes and own_uid and not is_same_node:
            if self._machine and self._machine.has_other_adapters(state.machine_of(entries)):
                return "was copied from another machine with the same Node name"
            if not (was and now) and not await self._has_one_of(nodes):
                return f"{_OTHER_CLUSTER}: none of its Nodes exists here"
        # Each node can write the record, so it does not count against the UIDs.
        return "" if now and is_same_node else await self._why_other_range(stored)

    async def _has_one_of(self, nodes: Mapping[str, str]) -> bool:
        for name, uid in list(nodes.items())[:_WITNESSES]:
            if await self._uid(f"{NODES}/{name}") == uid:
                return True
        return False

    async def _why_other_range(self, stored: Loaded) -> str:
        """weave-net may have been installed again while this machine was no Node."""
        config, used = self._config, used_ranges(stored)
        scheme, _, path = config.coordination.partition(":")
        if (
            scheme != "configmap"
            or config.ipalloc_range
            or not (config.range_from_cluster and used)
        ):
            return ""
        namespace, _, name = path.partition("/")
        try:
            entry = await ConfigMapCoordination(self._api, namespace, name).get(keeper.KEY)
        except CoordinationAwayError:
            raise
        except DomainError:
            return ""
        recorded = prefixes(entry.value.decode(errors="replace")) if entry else ()
        if recorded and contradicts(recorded, used):
            return f"{_OTHER_CLUSTER}: it has the range {joined(used)}, not {joined(recorded)}"
        return ""

    async def _uid(self, path: str) -> str:
        try:
            return str((await self._api.request("GET", path))["metadata"].get("uid", ""))
        except ApiRefused:
            return ""


def _hash_of(path: Path) -> bytes:
    try:
        return hashlib.sha256(path.read_bytes()).hexdigest().encode()
    except OSError:
        return b""
