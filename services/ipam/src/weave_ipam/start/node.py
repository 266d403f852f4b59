"""Connects the parts of one ipam process: state, name, allocator and background tasks.

The process serves its socket at once. An early caller gets the reason why it must wait.
"""

from __future__ import annotations

import asyncio
import logging
import random
import time
from collections.abc import Mapping
from dataclasses import replace

from weave_ipam.audit.auditor import Auditor
from weave_ipam.audit.findings import Finding
from weave_ipam.audit.router_client import RouterClient
from weave_ipam.codec.format1 import Removals
from weave_ipam.codec.store import STATE_FORMAT, for_ranges, prepare, state_of
from weave_ipam.config import Config, GuessedConsensus
from weave_ipam.core.allocator import Allocator
from weave_ipam.core.values.documents import TOPIC_MESSAGES
from weave_ipam.core.values.options import Agreed, Consensus, InitMode, Observer, Options
from weave_ipam.core.values.records import State
from weave_ipam.core.values.results import Status
from weave_ipam.driver.callers import margin
from weave_ipam.driver.owner import Owner
from weave_ipam.errors import NameChanged, RangeUnfit, Starting
from weave_ipam.mesh.effect_runner import EffectRunner
from weave_ipam.mesh.gossip_client import GossipClient, Identity
from weave_ipam.mesh.inputs import TOPICS, MeshInputs, seen_documents
from weave_ipam.mesh.ring_table import RingTable
from weave_ipam.removal.deleted_nodes import Departures
from weave_ipam.removal.leavers import Leavers
from weave_ipam.removal.unmet_peers import UnmetPeers
from weave_ipam.start import identity
from weave_ipam.start.range_change import accepted, pod_addresses
from weave_model.peer import PeerName
from weave_model.prefix import Family
from weave_runtime.configuration.addresses import hide_password
from weave_runtime.filesystem import cluster_ranges
from weave_runtime.lifecycle.boot import current_boot_id
from weave_runtime.lifecycle.process import Supervisor
from weave_runtime.metrics.latency import Latency
from weave_runtime.rpc.client import connect
from weave_runtime.store import Store, former_state, open_store
from weave_runtime.tasks.backoff import LONGEST_RETRY_S
from weave_runtime.tasks.waits import is_set_within

COORDINATION_PREFIX = "ipam/"

log = logging.getLogger(__name__)


class Node:
    """All parts behind the service. `start` is the first task. `close` must follow the end of all
    tasks.
    """

    def __init__(self, config: Config, supervisor: Supervisor) -> None:
        self.ring = RingTable()
        self.latency = Latency()
        self._config = config
        self._supervisor = supervisor
        self._channels = [connect(config.gossip_path), connect(config.router_path)]
        self._gossip = GossipClient(self._channels[0])
        self._store: Store | None = None
        self._runner: EffectRunner | None = None
        self._owner: Owner | None = None
        self._has_owner = asyncio.Event()
        self._auditor: Auditor | None = None
        # The reason why there is no owner yet, and later why the addresses in use are unknown.
        self._missing = "starting"
        # Why the configured range is not used. It stops a rollout at this node.
        self._refusal = ""

    @property
    def store_name(self) -> str:
        """The place of the state, for texts."""
        return hide_password(self._config.store_url) or str(self._config.state_dir)

    @property
    def name(self) -> PeerName | None:
        """The name of this peer. None: gossip has not answered yet."""
        return self._owner.allocator.name if self._owner else None

    async def start(self) -> None:
        """Returns when the allocator runs. Raises DomainError if it never can."""
        config = self._config
        remembered, entries = None, dict[str, bytes]()
        if config.store_url:
            remembered = identity.remembered_name(config.state_dir)
        else:
            entries = await self._load("")
            remembered = state_of(entries, self.store_name).name
        # gossip may find that the state is of another cluster, and then takes a new name.
        may_be_new = isinstance(config.ipalloc_init, Agreed) and not former_state.has_pods()
        trusted = None if may_be_new else remembered
        known = await identity.find_identity(self._gossip, trusted, self._waits)
        name = known.name if known else remembered
        assert name
        if may_be_new and self._store and remembered and remembered != name:
            await former_state.set_aside(self._store, config.state_dir, STATE_FORMAT, remembered)
            entries = {}
        if config.store_url:
            identity.remember_name(config.state_dir, name)
            entries = await self._load(f"ipam:{name}")
        if config.asks_gossip(config.ipalloc_range):
            await self._take_cluster_ranges()
        await self._run(name, known, entries)

    async def close(self) -> None:
        """Closes channels and store. No task may run any more."""
        if self._runner:
            await self._runner.close()
        for channel in self._channels:
            await channel.close()
        if self._store:
            await self._store.close()

    async def owner(self, timeout_s: float) -> Owner:
        """The owner of the allocator. Raises Starting while there is none."""
        if not await is_set_within(self._has_owner, timeout_s - margin(timeout_s)):
            raise Starting(self._missing)
        assert self._owner
        return self._owner

    def status(self) -> Status | None:
        """None: there is no allocator yet."""
        return self._owner.status() if self._owner else None

    def reason(self) -> str:
        """The reason why an Allocate would fail. Empty: it would succeed, or the range is full."""
        if self._owner is None:
            return self._missing
        if self._refusal:
            return self._refusal
        if self._owner.store_failure:
            return self._owner.store_failure
        if self._owner.allocator.needs_adoption:
            return self._missing
        status = self._owner.status()
        return "" if status.ready else status.reason

    async def check(self, *, repair: bool) -> list[tuple[Finding, bool]]:
        """Returns all findings, and whether each was repaired. Raises DomainError."""
        await self.owner(LONGEST_RETRY_S)
        assert self._auditor
        return await self._auditor.check(repair=repair)

    def observe_allocation(self, seconds: float) -> None:
        """Counts the duration of an allocation."""
        self.latency.observe(seconds)

    async def _take_cluster_ranges(self) -> None:
        self._waits("waiting for gossip to find the address range of the cluster")
        ranges = await cluster_ranges.pod_ranges(self._config.run_dir)
        try:
            self._config = replace(self._config, ipalloc_range=ranges, range_from_cluster=False)
        except ValueError as error:
            raise RangeUnfit(str(error)) from error

        def check(found: cluster_ranges.ClusterRanges) -> None:
            if found.pods != ranges:
                raise RangeUnfit("gossip has another address range now: ipam must start again")

        self._supervisor.start("range", cluster_ranges.follow(self._config.run_dir, check))

    def _waits(self, why: str) -> None:
        if why != self._missing:
            log.info("not ready", extra={"reason": why})
        self._missing = why

    async def _load(self, owner: str) -> dict[str, bytes]:
        self._store = await open_store(
            self._config.store_url,
            self._config.state_dir,
            owner=owner,
            own_format=STATE_FORMAT,
        )
        await prepare(self._store, self._config.state_dir)
        return await self._store.load()

    async def _run(
        self, name: PeerName, known: Identity | None, entries: Mapping[str, bytes]
    ) -> None:
        assert self._store
        state = state_of(entries, self.store_name)
        is_shared, folder = bool(self._config.store_url), self._config.state_dir
        boot = identity.boot_of(entries, state.generation, current_boot_id())
        if is_shared:
            boot = identity.keep_boot(folder, boot)
        families, pods = self._config.families, pod_addresses(state, boot.generation)
        if state.name == name:
            families, self._refusal = accepted(families, state, entries, pods)
        if self._refusal:
            log.error("%s", self._refusal)
        entries, aside = for_ranges(entries, {f.family: f.universe for f in families}, pods)
        state = state_of(entries, self.store_name)
        options = Options(
            name=name,
            families=families,
            init=await self._init_mode(known, state),
            nickname=known.nickname if known else "",
            quarantine_s=self._config.quarantine.total_seconds(),
            has_rebooted=boot.generation >= state.generation,
            boot_generation=boot.generation,
            may_lack_allocations=is_shared,
        )
        # Not for secrets. It spreads addresses and retries.
        allocator = Allocator(options, state, random.Random(), time.time())
        _tell(allocator, cluster_ranges.read(self._config.run_dir), time.time())
        owner = Owner(allocator, self._store)
        for key, value in (*aside.items(), (identity.BOOT, boot.to_entry())):
            owner.remember(key, value)
        inputs = MeshInputs(owner, name, self.ring.complete, self._name_changed, folder)
        inputs.replay(seen_documents(entries), state.ended)
        if state.documents:
            owner.post(lambda _: self.ring.complete())
        else:
            # The state may be lost. With a stored ring, a missing family is a new one without pods.
            self.ring.hold_until(each.family for each in families)
        self._runner = EffectRunner(owner, self._gossip, self.ring, Removals.of(entries))
        self._waits("waiting for the router to say which addresses are in use")
        self._auditor = Auditor(owner, RouterClient(self._channels[1]), boot.generation)
        self._owner = owner
        self._has_owner.set()
        self._supervisor.start("owner", owner.run(self._runner))
        jobs = self._gossip.jobs(
            inputs, TOPICS, TOPIC_MESSAGES, COORDINATION_PREFIX, None if known else name
        )
        for job, work in jobs.items():
            self._supervisor.start(job, work)
        self._supervisor.start("router", self._auditor.run(self._waits))
        unmet = UnmetPeers(
            self._gossip,
            lambda: inputs.registered,
            lambda: inputs.peers,
            asyncio.get_running_loop().time,
        )
        departures = Departures(owner, lambda: inputs.peers, unmet.departed, random.Random())
        self._supervisor.start("departures", departures.run())
        leavers = Leavers(allocator.has_left, lambda: inputs.peers, self._gossip.remove_peer)
        self._supervisor.start("leavers", leavers.run())

        def reserve(found: cluster_ranges.ClusterRanges) -> None:
            owner.post(lambda now: _tell(allocator, found, now))

        self._supervisor.start("Services", cluster_ranges.follow(self._config.run_dir, reserve))

    async def _init_mode(self, known: Identity | None, state: State) -> InitMode:
        mode = self._config.ipalloc_init
        if not isinstance(mode, GuessedConsensus):
            return mode
        if all(family.family in state.documents for family in self._config.families):
            return Observer()  # There is a ring, so there is nothing to agree on.
        while known is None:
            known = await identity.find_identity(self._gossip, None, self._waits)
        peers = known.targets + 1
        log.info("Assuming quorum size of %d", peers // 2 + 1)
        return Consensus(peers)

    def _name_changed(self, why: str) -> None:
        self._supervisor.fail("cannot continue", NameChanged(why))


def _tell(allocator: Allocator, found: cluster_ranges.ClusterRanges, now: float) -> None:
    allocator.reserve(found.unusable, now)
    allocator.expect_ring({family: found.nodes_with_pods(family) for family in Family}, now)
