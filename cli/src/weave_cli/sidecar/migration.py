"""Takes this node through a migration: follows its label, finishes, and writes its annotation."""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Sequence
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import Any, NamedTuple, cast

from weave.cni.v1 import cni_pb2
from weave.router.v1 import router_pb2
from weave_client import Node
from weave_client.errors import ServiceError, errors_of
from weave_kubernetes import node_condition
from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused, Object
from weave_kubernetes.migration import ANNOTATION, LABEL, old_pods
from weave_kubernetes.mirror import Mirror
from weave_kubernetes.old_networks import ALL, k3s, run_by
from weave_kubernetes.pauses import Pauses
from weave_kubernetes.survey import condition
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

PERIOD_S = 3.0
# The pause after a list of all pods grows with the cluster, because each node reads it.
PAUSE_PER_POD_S = 0.05
_CALL_S = 60.0
_NODES = "/api/v1/nodes"
_SERVERS = f"{_NODES}?labelSelector=node-role.kubernetes.io%2Fcontrol-plane"

log = logging.getLogger(__name__)


class _Marks(NamedTuple):
    name: str
    is_labelled: bool
    annotation: str
    k3s: frozenset[str]
    # The old network has reported at its end that the node has no network.
    is_given_up: bool


def _marks(node: Object) -> _Marks:
    metadata = node["metadata"]
    labels, annotations = metadata.get("labels") or {}, metadata.get("annotations") or {}
    is_labelled, annotation = labels.get(LABEL) == "true", annotations.get(ANNOTATION) or ""
    reason = condition(node, node_condition.TYPE).get("reason")
    is_given_up = bool(reason) and any(each.down_reason == reason for each in ALL)
    return _Marks(metadata["name"], is_labelled, annotation, k3s.parts(node), is_given_up)


def uses_old_network(node: Object, *, is_migrating: bool) -> bool:
    """Whether new pods of a Node do without us. It needs no service, because they may be down."""
    _, is_labelled, annotation, *_ = _marks(node)
    if annotation.startswith("finishing"):
        return not is_labelled
    return annotation != "switched" if annotation else is_migrating


class Migration:
    """`agents`: the path of our DaemonSet. `may_finish`: the operator has unset migration.from."""

    def __init__(
        self,
        api: ApiClient,
        services: Node,
        node: str,
        agents: str,
        *,
        may_finish: bool,
        from_k3s: bool = False,
    ) -> None:
        self._from_k3s = from_k3s
        self._k3s_left = ""
        self._api = api
        self._services = services
        self._node = node
        self._agents = agents
        self._may_finish = may_finish
        self._own: _Marks | None = None
        self._changed = asyncio.Event()
        self._pause_s = PERIOD_S

    async def run(self) -> None:
        """Runs until cancelled. Without a migration it never asks the API server."""
        path = f"{_NODES}?fieldSelector=metadata.name%3D{self._node}"
        mirror = Mirror(self._api, path, _marks, self._take, random.Random())
        following: asyncio.Task[None] | None = None
        pauses = Pauses(PERIOD_S, 2 * PERIOD_S)
        advancing = Retried("continue the migration")
        try:
            while True:
                self._changed.clear()
                self._pause_s = PERIOD_S
                try:
                    state = await self._step(cni_pb2.MIGRATION_STEP_UNSPECIFIED)
                    if not state.migrating:
                        break
                    following = following or asyncio.create_task(mirror.run())
                    if self._own:
                        await self._advance(self._own, state)
                except (ApiAway, ApiRefused, ServiceError) as error:
                    if following:
                        advancing.failed(error)
                        self._pause_s += pauses.next_s() - PERIOD_S
                else:
                    pauses.reset()
                    advancing.succeeded()
                await is_set_within(self._changed, self._pause_s)
        finally:
            advancing.give_up()
            if following:
                await cancel_until_done(following)
        await asyncio.Event().wait()

    def _take(self, nodes: dict[str, _Marks]) -> None:
        self._own = nodes.get(self._node)
        self._changed.set()

    async def _advance(self, own: _Marks, state: cni_pb2.MigrateResponse) -> None:
        if own.is_given_up and state.switched:
            # No pod would start here, and load balancers would leave the node out.
            await node_condition.report_served(self._api, self._node)
        if self._from_k3s:
            own = await self._follow_k3s(own, state)
        # A node that joins after the old network has gone needs no label.
        is_alone = not state.switched and not state.has_old_network
        in_use = await self._why_in_use(own) if self._may_finish or is_alone else None
        is_gone = in_use == ""
        reason = ""
        if not own.is_labelled and not is_gone:
            if not state.switched or k3s.FLANNEL in own.k3s or await self._has_old_agents():
                state = await self._step(cni_pb2.MIGRATION_STEP_SWITCH_BACK)
        elif not state.switched:
            reason = "" if is_gone else await self._why_agents_lack()
            if not reason:
                state = await self._step(cni_pb2.MIGRATION_STEP_SWITCH)
                reason = state.refusal
        if reason:
            await self._annotate(own, f"waiting: {reason}")
        elif not self._may_finish:
            if state.switched or state.ready or own.annotation:
                await self._annotate(own, "switched" if state.switched else "beside")
        elif reason := in_use or self._k3s_left or await self._finish():
            await self._annotate(own, f"finishing: {reason}")
        else:
            # In this order a restart between the two repeats both.
            await self._annotate(own, "")
            await self._step(cni_pb2.MIGRATION_STEP_END)

    async def _follow_k3s(self, own: _Marks, state: cni_pb2.MigrateResponse) -> _Marks:
        """Notes what k3s still has here, and removes the rules of its stopped policy controller.

        They would judge each new pod as the former owner of its address. Only a node on which k3s
        was seen with that controller loses them, because others may be of another kube-router.
        """
        found, _ = await self._api.list_as(_SERVERS, k3s.start_of)
        servers = [each for each in found if each and each.is_server]
        parts = set(own.k3s - {k3s.FLANNEL})
        if state.k3s_runs_flannel or any(each.has_flannel for each in servers):
            parts.add(k3s.FLANNEL)
        self._k3s_left = ""
        if not servers or any(each.has_policies for each in servers):
            parts |= {k3s.POLICIES} if servers else set()
            self._k3s_left = "no server of k3s is seen with disable-network-policy"
        elif parts == {k3s.POLICIES}:
            self._k3s_left = await self._remove_k3s_policies()
            parts = parts if self._k3s_left else set()
        if parts != own.k3s:
            await self._patch(k3s.ANNOTATION, ",".join(sorted(parts)))
        return own._replace(k3s=frozenset(parts))

    async def _remove_k3s_policies(self) -> str:
        """Returns what is left."""
        here = f"/api/v1/pods?fieldSelector=spec.nodeName%3D{self._node}"
        if any((await self._api.list_as(here, _runs_kube_router))[0]):
            return ""
        request = router_pb2.FinishMigrationRequest(only_k3s_policies=True)
        done = await self._call("router", "FinishMigration", request)
        if done.removed:
            log.info("migration: removed %d policy chains and ipsets of k3s", len(done.removed))
        return "; ".join(done.left)

    async def _why_agents_lack(self) -> str:
        """Old pods on a node without an agent cannot reach new ones."""
        status = (await self._api.request("GET", self._agents)).get("status") or {}
        ready, wanted = status.get("numberReady", 0), status.get("desiredNumberScheduled", 0)
        return "" if 0 < wanted <= ready else f"only {ready} of {wanted} nodes have a ready agent"

    async def _why_in_use(self, own: _Marks) -> str:
        """Names what runs the old network, or a pod that uses it."""
        if k3s.FLANNEL in own.k3s:
            if not self._from_k3s:
                return "k3s may still run flannel: set migration.k3s and migration.cleanUp"
            return "k3s still runs flannel: restart it with flannel-backend: none"
        status = await self._call("router", "GetStatus", router_pb2.GetStatusRequest())
        return await self._first_user([ip_network(each) for each in status.migration_from])

    async def _has_old_agents(self) -> bool:
        """The old conflist outlives its manifest, and would then give no network to a new pod."""
        return bool(await self._first_user([]))

    async def _first_user(self, ranges: Sequence[IPv4Network | IPv6Network]) -> str:
        found, _ = await self._api.list_as("/api/v1/pods", lambda pod: _use(pod, ranges))
        self._pause_s += PAUSE_PER_POD_S * len(found)
        return min(filter(None, found), default="")

    async def _finish(self) -> str:
        """Removes the old network. Returns what is left, or why it must stay."""
        nodes, _ = await self._api.list_as(_NODES, _marks)
        for name, _, annotation, *_ in nodes:
            if name != self._node and annotation.startswith(("beside", "waiting")):
                return f"node {name} is not switched"
        try:
            done = await self._call(
                "router", "FinishMigration", router_pb2.FinishMigrationRequest()
            )
        except ServiceError as error:
            return str(error)
        for what in done.removed:
            log.info("migration: removed %s", what)
        state = await self._step(cni_pb2.MIGRATION_STEP_REMOVE_OLD_FILES)
        return "; ".join(filter(None, [*done.left, state.refusal]))

    async def _annotate(self, own: _Marks, text: str) -> None:
        if text != own.annotation:
            await self._patch(ANNOTATION, text)
            log.info("migration: %s", text or "finished")

    async def _patch(self, annotation: str, text: str) -> None:
        patch = {"metadata": {"annotations": {annotation: text or None}}}
        kind = "application/merge-patch+json"
        await self._api.request("PATCH", f"{_NODES}/{self._node}", patch, kind=kind)

    async def _step(self, step: cni_pb2.MigrationStep.ValueType) -> cni_pb2.MigrateResponse:
        state = await self._call("cni", "Migrate", cni_pb2.MigrateRequest(step=step))
        return cast("cni_pb2.MigrateResponse", state)

    async def _call(self, service: str, method: str, request: object) -> Any:
        with errors_of(service):
            call = getattr(getattr(self._services, service), method).future(request, _CALL_S)
            try:
                return await asyncio.to_thread(call.result)
            finally:
                # Otherwise the thread would delay the end of the process.
                call.cancel()


def _runs_kube_router(pod: Object) -> bool:
    containers = pod.get("spec", {}).get("containers", ())
    return any("kube-router" in each.get("image", "") for each in containers)


def _use(pod: Object, ranges: Sequence[IPv4Network | IPv6Network]) -> str:
    """The pods of the old DaemonSet stand for it: they outlive it, and we may list them."""
    name = f"{pod['metadata'].get('namespace')}/{pod['metadata']['name']}"
    if network := run_by(pod):
        return f"the DaemonSet of {network.name} still has the pod {name}"
    return f"old pods are left, such as {name}" if old_pods([pod], ranges) else ""
