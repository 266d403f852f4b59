"""Keeps gossip, and with it all services, waiting until this node can be taken over."""

from __future__ import annotations

import asyncio

from weave_installer.obstacles import wait_out
from weave_installer.options import InstallOptions
from weave_installer.preflight import other_network
from weave_installer.preflight.policy_watch import PolicyWatch
from weave_installer.ranges import clashes, host_network
from weave_kubernetes.answers import AnswerTooLong
from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused, Object, with_query
from weave_kubernetes.migration import ANNOTATION
from weave_kubernetes.old_networks import k3s
from weave_kubernetes.survey import NODES, SERVER_NODES, SYSTEM, is_served, pods_on
from weave_model.prefix import Prefix
from weave_model.problem import Problem, Severity
from weave_runtime.filesystem import conflists
from weave_runtime.lifecycle import preflight
from weave_runtime.store import former_state
lazy from weave_installer.preflight import migration

# How long a node with our conflist asks. At a boot, kube-proxy may not run yet.
ASK_S = 2.0
_LABELLED = with_query(f"{SYSTEM}/pods", {"labelSelector": "name=weave-net"})
_NO_CONFLISTS = Problem(
    "gossip",
    "preflight",
    Severity.WAITING,
    "waiting for cni-shim to list the conflists of this node",
    "If that lasts, read the log of the container cni-shim",
)


class Preflight:
    """`await_free_node` comes before all else, and `await_fit` when the ranges are known."""

    def __init__(self, api: ApiClient, config: InstallOptions) -> None:
        self._api = api
        self._config = config
        self._policies = PolicyWatch(api, config.kube_node)
        # weave-net does not serve this node yet.
        self.is_new = not preflight.has_passed(config.run_dir)

    async def await_free_node(self) -> None:
        """Returns when no other network serves this node, or a migration allows one."""
        if self.is_new:
            await wait_out(self._config, self._other_network, lambda: self._policies.lost.problems)

    async def await_fit(self, ranges: tuple[Prefix, ...], services: tuple[Prefix, ...]) -> None:
        """Returns when the ranges hide nothing that the host needs. Raises OSError."""

        async def clash() -> Problem | None:
            return clashes.find_blocking(ranges, await host_network.read(), services)

        await wait_out(self._config, clash)

    async def _other_network(self) -> Problem | None:
        if (found := conflists.read(self._config.run_dir)) is None:
            return _NO_CONFLISTS
        try:
            async with asyncio.timeout(ASK_S if found.has_ours else None):
                node = await self._api.request("GET", f"{NODES}/{self._config.kube_node}")
        except (ApiAway, ApiRefused, TimeoutError) as error:
            self.is_new = not found.has_ours
            return _no_answer(error) if self.is_new else None
        # Our conflist alone may be a leftover from the former cluster of this machine.
        was_served = found.has_ours and is_served(node)
        # Pods of other nodes may need this one, and the end of a migration also switches it.
        was_migrating = ANNOTATION in (node["metadata"].get("annotations") or ())
        self.is_new = not (was_served or was_migrating)
        try:
            other = await self._find(await self._see(node, found)) if self.is_new else None
        except (ApiAway, ApiRefused) as error:
            return _no_answer(error)
        await self._policies.look(is_waiting=other is not None)
        return other and other_network.with_policies(other, self._policies.foreign)

    async def _find(self, seen: other_network.Sight) -> Problem | None:
        if self._config.migration_from:
            return await migration.find_obstacle(self._api, seen, self._config.ipalloc_range)
        return other_network.find(seen)

    async def _see(self, node: Object, found: conflists.Conflists) -> other_network.Sight:
        api = self._api
        here = pods_on(self._config.kube_node)
        pods, _ = await api.list_as(here, other_network.needed_of, may_be_stale=True)
        servers = (await api.list(SERVER_NODES, at_most=5))[0] if k3s.start_of(node) else ()
        labelled, _ = await api.list_as(_LABELLED, other_network.needed_of, at_most=20)
        return other_network.Sight(
            node,
            found,
            pods=pods,
            servers=servers,
            labelled=labelled,
            # Ours would have ended the preflight.
            has_weave_net_links=former_state.has_pods(),
            has_weave_net_name=self._config.coordination == "configmap:kube-system/weave-net",
        )


def _no_answer(error: Exception) -> Problem:
    remedy = "Let this node reach the API server. Without kube-proxy, set kubernetes.apiServer"
    if isinstance(error, AnswerTooLong):
        remedy = "Make the largest pod of this node, or its Node object, smaller"
    cause = f"cannot find out whether another network serves this node: {error}"
    return Problem("gossip", "api-server", Severity.ERROR, cause, remedy)
