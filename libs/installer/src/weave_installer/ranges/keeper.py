"""Lets all nodes agree on the ranges, and tells them to ipam and the router.

The first of these counts: the option, the ranges that this node uses, the record in Coordination,
the option of other agents, the last run, the settings of the cluster. Of several nodes that choose
at once, the first writer of the record wins. Later only a wider option replaces it, or a node whose
mesh reaches most Nodes. A node without a range takes none that running pods contradict.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import replace

from weave_installer.obstacles import wait_out
from weave_installer.options import InstallOptions
from weave_installer.ranges import clashes, host_network, objections, old_pods, served_pods
from weave_installer.ranges.choice import (
    compare,
    contradicts,
    first_ranges,
    is_free_choice,
    joined,
)
from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused
from weave_kubernetes.pauses import Pauses
from weave_kubernetes.survey import (
    Survey,
    prefixes,
    read_agent_ranges,
    read_pods,
    read_survey,
)
from weave_model.errors import DomainError, StartError
from weave_model.prefix import Prefix, intersect, overlap, subtract
from weave_model.problem import Problem
from weave_model.usable import DEFAULT_RANGE, parse_range
from weave_runtime.filesystem import cluster_ranges
from weave_runtime.observability.logs import once_per
from weave_runtime.rpc.coordination import (
    Coordination,
    CoordinationAwayError,
    Entry,
    RevisionConflictError,
)
from weave_runtime.store import former_state
from weave_runtime.tasks.pulse import pulse
from weave_runtime.tasks.retried import Retried

log = logging.getLogger(__name__)
log.addFilter(once_per(60))

KEY = "ranges"
# The ranges of a former network. Nodes and kubeadm still name them after a migration.
FORMER_KEY = "migrated-from"
RETRY_S = 1.0
# Running nodes write a lost record again after this time. A new node asks three times as long.
REPAIR_S = 5.0
PATIENT_LOOKS = 15
# How long the start of a node that knows its ranges waits for the settings.
FIRST_SURVEY_S = 4.0
# Each Node adds a second, so the API server gets at most one survey a second.
SURVEY_S = 30.0
# The same while ipam waits for the ring of pods that may be gone.
WAITING_S = 10.0

Ranges = tuple[Prefix, ...]


class RangeKeeper:
    """`start` comes first. `api_address` is that of the Service `kubernetes`."""

    def __init__(
        self,
        api: ApiClient,
        coordination: Coordination,
        config: InstallOptions,
        api_address: str = "",
    ) -> None:
        self._api = api
        self._coordination = coordination
        self._config = config
        self._api_addresses = prefixes(api_address)
        host, port = api.endpoint
        # Without the Service, the agent may call a proxy at another port.
        self._api_ports = () if host == api_address else (port,)
        self._ranges: Ranges = ()
        self._may_replace = False
        self._is_surveyed = False
        self._told = cluster_ranges.ClusterRanges()
        # A warning about the record. Empty: it fits.
        self._contradiction = ""
        self._host: clashes.HostNetwork | None = None
        known = cluster_ranges.read(config.run_dir)
        self._old = old_pods.OldPods(known.reserved, known.old_pods)
        self._seeks_old_pods = False
        self._served = known.served_pods
        self._seeks_served = False
        self._looks = 0
        self._surveying = Retried("read the network settings of the cluster")
        self._telling = Retried("tell the address ranges to ipam and the router")

    async def start(
        self, used: Ranges, last: Ranges, *, is_new: bool = False, nodes: int = 0
    ) -> Ranges:
        """Returns the ranges. Waits for the API server only if neither the options nor `used` have
        them. For the arguments see stored_ranges.py. Raises StartError.

        `is_new`: the preflight has found that weave-net does not serve this node yet. Then it also
        waits to learn of running pods. `nodes`: how many the cluster has.
        """
        config = self._config
        if config.ipalloc_range or not config.range_from_cluster:
            self._ranges = tuple(sorted(config.ipalloc_range)) or (DEFAULT_RANGE,)
        else:
            self._ranges = used or await self._used_by_pods(last) or await self._agree(last)
        # ipam may refuse another range, so new nodes must not take it.
        families = {each.family for each in self._ranges}
        lost = {each.family for each in subtract(used, self._ranges)}
        is_chosen = bool(config.ipalloc_range) or not config.range_from_cluster
        self._may_replace = is_chosen and bool(used) and not lost & families
        log.info("pods get addresses from %s", joined(self._ranges))
        is_cheap = config.preflight and nodes <= old_pods.SMALL_CLUSTER
        self._seeks_old_pods = is_new or is_cheap or bool(self._old.reserved)
        self._seeks_served = not used
        if is_new and not used:
            await self._await_running_pods()
        with suppress(TimeoutError):
            async with asyncio.timeout(FIRST_SURVEY_S):
                await self._survey()
        if not self._is_surveyed:
            # The route of the range may be what hides the API server.
            known = cluster_ranges.read(config.run_dir)
            services = intersect(self._ranges, (*known.services, *self._api_addresses))
            self._tell(replace(known, pods=self._ranges, services=tuple(services)))
        return self._ranges

    @property
    def services(self) -> Ranges:
        """The parts of the ranges that belong to Services."""
        return self._told.services

    async def follow_settings(
        self,
        count_nodes: Callable[[], int],
        has_ring: Callable[[], bool],
        reached: Callable[[], Collection[str]],
    ) -> None:
        """Compares the ranges with the settings of the cluster, until cancelled.

        `has_ring`: whether the mesh has a ring document. `reached`: the nodes that it reaches.
        """
        pauses = Pauses(2 * RETRY_S, SURVEY_S + count_nodes())
        while True:
            if not self._is_surveyed or self._surveying.failure:
                await asyncio.sleep(pauses.next_s())
            elif self._served and not has_ring():
                await asyncio.sleep(WAITING_S)
                if has_ring():
                    continue
            else:
                await asyncio.sleep(SURVEY_S + count_nodes())
            self._seeks_served &= not (has_ring() or self._have_all_lost_state(reached()))
            await self._survey()

    async def keep_record(self, has_majority: Callable[[], bool] = lambda: False) -> None:
        """Updates the record once, and repairs a lost or false one, until cancelled.

        `has_majority`: whether the mesh of this node reaches more than half of the Nodes.
        """
        recording = Retried("record the address ranges in Coordination")
        while True:
            entries = self._coordination.entries.items
            await self._check_record(entries.get(KEY), has_majority)
            former = joined(self._config.migration_from).encode()
            with recording.attempt(), suppress(RevisionConflictError):
                if self._may_replace or KEY not in entries:
                    await self._record()
                if former and FORMER_KEY not in entries:
                    await self._coordination.compare_and_swap(FORMER_KEY, 0, former)
            await pulse(REPAIR_S)

    def close(self) -> None:
        """Closes the client."""
        self._api.close()

    def _have_all_lost_state(self, reached: Collection[str]) -> bool:
        """Returns whether this node has pods, and reaches the awaited nodes although the mesh has
        no ring. If it still waited then, the nodes with pods would wait for each other."""
        awaited = {node for node, _ in self._served}
        return bool(awaited) and awaited.issubset(reached) and former_state.has_pods()

    async def _check_record(self, entry: Entry | None, has_majority: Callable[[], bool]) -> None:
        warning = ""
        if entry and contradicts(prefixes(entry.value.decode(errors="replace")), self._ranges):
            ours = joined(self._ranges)
            warning = (
                f"The key {KEY!r} of Coordination contradicts this node's range {ours}, so new "
                "nodes cannot join it. If this node is right, delete the key"
            )
            if has_majority():
                with suppress(DomainError):
                    await self._coordination.compare_and_swap(KEY, entry.revision, ours.encode())
                    log.warning("corrected the key %r of Coordination to %s", KEY, ours)
                    warning = ""
        if warning != self._contradiction or self._telling.failure:
            self._contradiction = warning
            self._tell(self._told)

    async def _record(self) -> None:
        entry, value = await self._coordination.get(KEY), joined(self._ranges).encode()
        if entry is None or (self._may_replace and entry.value != value):
            await self._coordination.compare_and_swap(KEY, entry.revision if entry else 0, value)
        self._may_replace = False

    async def _used_by_pods(self, last: Ranges) -> Ranges:
        """A removed peer has no blocks, but its pods may run. A false record must not end them."""
        if last:
            with suppress(ApiAway, ApiRefused):
                pods = await read_pods(self._api, self._config.kube_node)
                return last if any(overlap(held, last) for held in pods.values()) else ()
        return last

    async def _agree(self, last: Ranges) -> Ranges:
        ranges: Ranges = ()

        async def obstacle() -> Problem | None:
            nonlocal ranges
            if isinstance(found := await self._find(last), Problem):
                return found
            ranges = found
            return None

        await wait_out(self._config, obstacle)
        return ranges

    async def _find(self, last: Ranges) -> Ranges | Problem:
        pauses = Pauses(RETRY_S)
        while True:
            try:
                # The API server may still list pods that have ended with a former machine.
                pods = await self._read_served(with_own=former_state.has_pods())
                if entry := await self._coordination.get(KEY):
                    ranges = _recorded(entry)
                    is_right = served_pods.fit(pods, ranges)
                    return ranges if is_right else served_pods.problem(pods, ranges)
                is_patient = self._looks < PATIENT_LOOKS
                ranges = await self._propose(last, is_patient=is_patient, is_in_use=bool(pods))
                self._looks += 1
                if not served_pods.fit(pods, ranges):
                    return served_pods.problem(pods)
                if ranges:
                    await self._coordination.compare_and_swap(KEY, 0, joined(ranges).encode())
                    return ranges
            except RevisionConflictError:
                continue
            except (ApiAway, ApiRefused, CoordinationAwayError) as error:
                if last:
                    return last
                log.warning("waiting for the address range of the cluster: %s", error)
                await asyncio.sleep(pauses.next_s())
            else:
                await asyncio.sleep(RETRY_S)

    async def _propose(self, last: Ranges, *, is_patient: bool, is_in_use: bool) -> Ranges:
        """Empty: other nodes may have ranges, and get time to write them.

        `is_in_use`: pods of this install run. Then only their nodes may choose again.
        """
        if ranges := await read_agent_ranges(self._api, *self._agents) or last:
            return ranges
        has_ring = await self._coordination.get("ipam/genesis/4") is not None
        if is_in_use and not (has_ring or former_state.has_pods()):
            return ()
        survey = await read_survey(self._api, self._config.kube_node)
        if is_patient and (has_ring or survey.has_run):
            log.info("weave-net has run in this cluster: waiting for a node to record its range")
            return ()
        # Only earlier releases have a ring without the record.
        if has_ring:
            return (DEFAULT_RANGE,)
        return self._config.first_range or await self._choose(survey, is_patient=is_patient)

    async def _choose(self, survey: Survey, *, is_patient: bool) -> Ranges:
        """Empty: other nodes get time for their objections."""
        if not (self._config.preflight and is_free_choice(survey)):
            return first_ranges(survey)
        self._host = self._host or await host_network.read()
        heard = await objections.share(self._coordination, self._config.kube_node, self._host)
        if is_patient and len(heard.nodes) < min(survey.nodes, objections.ENOUGH_NODES):
            return ()
        return first_ranges(survey, heard.weight)

    @property
    def _agents(self) -> tuple[str, str]:
        """Namespace and name of our DaemonSet, and of our ConfigMap."""
        namespace, _, name = self._config.coordination.partition(":")[2].partition("/")
        return namespace or "kube-system", name or "weave-net"

    async def _await_running_pods(self) -> None:
        pauses = Pauses(RETRY_S)
        while True:
            try:
                return await self._read_running_pods()
            except (ApiAway, ApiRefused) as error:
                log.warning("waiting for the addresses of running pods: %s", error)
                await asyncio.sleep(pauses.next_s())

    async def _read_served(self, *, with_own: bool = False) -> served_pods.ServedPods:
        daemon_set = "/apis/apps/v1/namespaces/{}/daemonsets/{}".format(*self._agents)
        but = "" if with_own else self._config.kube_node
        return await served_pods.read(self._api, daemon_set, self._config.migration_from, but)

    async def _read_running_pods(self) -> None:
        self._served = await self._read_served() if self._seeks_served else ()
        if self._seeks_old_pods:
            configmap = "/api/v1/namespaces/{}/configmaps/{}".format(*self._agents)
            node, known = self._config.kube_node, self._old.reserved
            self._old = await old_pods.read(self._api, node, configmap, self._ranges, known)
            self._seeks_old_pods = bool(self._old.reserved)

    async def _survey(self) -> None:
        node = self._config.kube_node
        try:
            survey = await read_survey(self._api, node, self._ranges)
            pods = await read_pods(self._api, node)
            await self._read_running_pods()
        except (ApiAway, ApiRefused) as error:
            self._surveying.failed(error)
            return
        self._surveying.succeeded()
        if not survey.service_addresses:
            survey.service_addresses.update(intersect(self._api_addresses, self._ranges))
        old = self._config.migration_from
        found = compare(self._ranges, survey, pods, old)
        if survey.proxy_cidrs is None and "cluster-range" in dict(found.warnings):
            former = old or await self._former()
            survey.pod_cidrs = tuple(each for each in survey.pod_cidrs if subtract([each], former))
            survey.slices = {each for each in survey.slices if not intersect([each], former)}
            found = compare(self._ranges, survey, pods, old)
        self._is_surveyed = True
        servers = host_network.name_servers() if self._config.preflight else ()
        for each in self._ranges:
            for text in clashes.hidden_name_servers(each, servers, found.services):
                found = replace(found, warnings=(*found.warnings, ("name-server-hidden", text)))
        self._tell(found)

    async def _former(self) -> Ranges:
        entries = self._coordination.entries.items
        entry = entries.get(FORMER_KEY)
        # At the start, the watch has not brought the entries yet.
        if not entries:
            with suppress(DomainError):
                entry = await self._coordination.get(FORMER_KEY)
        return prefixes(entry.value.decode(errors="replace")) if entry else ()

    def _tell(self, ranges: cluster_ranges.ClusterRanges) -> None:
        ranges = replace(ranges, reserved=self._old.reserved, old_pods=self._old.here)
        api_ports = tuple(sorted({*ranges.api_ports, *self._api_ports}))
        self._told = ranges = replace(ranges, served_pods=self._served, api_ports=api_ports)
        if self._contradiction:
            warning: cluster_ranges.Mismatch = "cluster-range", self._contradiction
            ranges = replace(ranges, warnings=(*ranges.warnings, warning))
        with self._telling.attempt():
            cluster_ranges.write(self._config.run_dir, ranges)


def _recorded(entry: Entry) -> Ranges:
    try:
        return tuple(map(parse_range, entry.value.decode().split(",")))
    except ValueError as error:
        raise StartError(
            f"the key {KEY!r} of Coordination is damaged ({error}): "
            "delete it, and running nodes write it again"
        ) from error
