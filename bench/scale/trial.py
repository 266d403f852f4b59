"""Measures one agent that joins a running cluster of one size."""

from __future__ import annotations

import asyncio
import secrets
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass

from pyroute2 import netns

from bench.scale import cluster, tunnel_ends
from bench.scale.agent import Agent, Shares
from bench.scale.members import MESH_PORT, UNDERLAY, Member
from bench.scale.mesh import Mesh
from tests.k8s import lone_api_server
from weave_kubernetes.api import ApiClient
from weave_lab import Lab, LabError, LabSpec, layout, underlay
from weave_router.core import naming

_HOST = f"{layout.UNDERLAY_IPV4}.{layout.WIRE_HOST}"
_POLICIES = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies"
_LIMIT_S = 900
JOINS = 5
_CHANGED_PODS = 90

Figures = dict[str, Shares]


def measure(name: str, nodes: int, idle_s: float) -> Figures:
    """Raises LabError if the agent misses a peer, route or pod."""
    with Lab.create(LabSpec(name=name, nodes=1)) as lab:
        underlay.ip_batch(lab.layout.wire_netns, [f"route add local {UNDERLAY} dev lo"])
        lab.layout.account_dir.mkdir()
        netns.pushns(lab.layout.wire_netns)
        try:
            with lone_api_server.running(lab.layout.account_dir, _HOST) as server:
                (server.folder / "token").write_text(server.token)
                return asyncio.run(_run(lab, server, nodes, idle_s))
        finally:
            netns.popns()


async def _run(
    lab: Lab, server: lone_api_server.LoneApiServer, nodes: int, idle_s: float
) -> Figures:
    members, secret = [Member(number) for number in range(1, nodes)], secrets.token_hex(32)
    cluster.store(
        server.store, [cluster.coordination(), cluster.node("n1", lab.node("n1").address)]
    )
    cluster.store(server.store, cluster.of_members(members))
    mesh = Mesh(secret)
    mesh.join({member: cluster.uid(member.node) for member in members})
    address = server.url.removeprefix("https://")
    api = ApiClient.in_cluster({"WEAVE_KUBE_API_SERVER": address}, server.folder)
    await api.request("POST", _POLICIES, cluster.policy("clients", {"role": "client"}))
    with tunnel_ends.bind() as port:
        asyncio.get_running_loop().add_reader(port, tunnel_ends.answer, port)
        listener = await asyncio.start_server(mesh.serve, port=MESH_PORT)
        trial = _Trial(time.monotonic(), Agent(lab, address, secret), mesh, api, server.store)
        try:
            return await trial.start() | await trial.work(idle_s) | await trial.allow_all()
        finally:
            listener.close()
            await asyncio.to_thread(trial.agent.node.kill)


@dataclass
class _Trial:
    began: float
    agent: Agent
    mesh: Mesh
    api: ApiClient
    etcd: str

    async def start(self) -> Figures:
        await self._until_none("unready services", self.agent.unready)
        ready_s = await self._until_none("missing routes", self._missing_routes)
        cpu_s = self.agent.cpu_s()
        await asyncio.to_thread(self._add_pods)
        probed_s = await self._until_none("unproven paths", self._unproven_paths, pause_s=5)
        return {
            "time to ready, with all routes (s)": {"": ready_s},
            "CPU until then (s)": cpu_s,
            "time until all paths are probed (s)": {"": probed_s},
        }

    async def work(self, idle_s: float) -> Figures:
        await asyncio.sleep(idle_s / 6)
        used, lost = self._meter({}), self.mesh.lost_links
        await asyncio.sleep(idle_s)
        idle = used(1 / idle_s)
        return {
            "idle CPU (% of a core)": {name: 100 * share for name, share in idle.items()},
            "memory, PSS (MiB)": self.agent.memory_mib(),
            "npc's CPU for a changed pod (ms)": await self._change_pods(idle),
            "CPU for a joining node (ms)": await self._join(idle, idle_s),
            "peak RSS (MiB)": self.agent.peak_mib(),
            "mesh links lost after the start": {"": self.mesh.lost_links - lost},
        }

    async def allow_all(self) -> Figures:
        """A policy that names all pods shows whether npc knows them."""
        indices = range(cluster.PODS_PER_NODE)
        await self.api.request("POST", _POLICIES, cluster.policy("all", {"team": "shop"}))
        await self._until_allowed([(each, n) for each in self.mesh.members for n in indices])
        return {"peak RSS after a policy names all pods (MiB)": self.agent.peak_mib()}

    async def _change_pods(self, idle: Shares) -> Shares:
        pods = [
            (m, n) for m in self.mesh.members[:_CHANGED_PODS] for n in range(cluster.PODS_PER_NODE)
        ]
        used = self._meter(idle)
        for member, index in pods[:_CHANGED_PODS]:
            version = await self._store([cluster.remote_pod(member, index, "client")])
            self.mesh.relabel(member, index + 1, version)
            await asyncio.sleep(0.05)
        await self._until_allowed(pods[:_CHANGED_PODS])
        return {"": used(1000 / _CHANGED_PODS)["npc"]}

    async def _join(self, idle: Shares, duration_s: float) -> Shares:
        used = self._meter(idle)
        for _ in range(JOINS):
            member = Member(len(self.mesh.members) + 1)
            await self._store([*cluster.of_members([member])])
            self.mesh.join({member: cluster.uid(member.node)})
            await asyncio.sleep(duration_s / JOINS)
            await self._until_none("missing routes", self._missing_routes)
        cost = used(1000 / JOINS)
        await self._until_none("unproven paths", self._unproven_paths)
        return cost

    def _meter(self, idle: Shares) -> Callable[[float], Shares]:
        """The result returns the CPU seconds since now beyond the idle rate, times a factor."""
        before, began = self.agent.cpu_s(), time.monotonic()
        return lambda factor: {
            name: factor * (now - before[name] - idle.get(name, 0) * (time.monotonic() - began))
            for name, now in self.agent.cpu_s().items()
        }

    def _add_pods(self) -> None:
        for index in range(cluster.PODS_PER_NODE):
            name = f"server-{index}"
            cluster.store(self.etcd, [cluster.pod(name, "n1", "", {"role": "server"})])
            self.agent.node.add_pod(name, cluster.uid(name))

    def _missing_routes(self) -> int:
        routes, fdb = self.agent.routes(), self.agent.fdb()
        return sum(
            {routes.get(str(each.block)), fdb.get(naming.tunnel_mac(each.name).hex(":"))}
            != {str(each.address)}
            for each in self.mesh.members
        )

    def _unproven_paths(self) -> int:
        paths = self.agent.metric("router", 'weave_connections{.*state="established"')
        peers = self.agent.metric("gossip", 'weave_gossip_peers{reachable="yes"')
        return len(self.mesh.members) - min(paths, peers - 1)

    async def _store(self, objects: list[cluster.Object]) -> int:
        return await asyncio.to_thread(cluster.store, self.etcd, objects)

    async def _until_allowed(self, pods: list[tuple[Member, int]]) -> None:
        wanted = {member.pod_address(index) for member, index in pods}
        await self._until_none("missing pods", lambda: len(wanted - self.agent.policy_addresses()))

    async def _until_none(
        self, what: str, find: Callable[[], object], pause_s: float = 0.5
    ) -> float:
        """Returns the age of the agent when `find` finds nothing."""
        deadline, told = time.monotonic() + _LIMIT_S, None
        while found := await asyncio.to_thread(find):
            self.agent.check_alive()
            if time.monotonic() > deadline:
                raise LabError(f"{what} after {_LIMIT_S} s: {found}")
            if found != told:
                print(f"{time.monotonic() - self.began:4.0f} s {what}: {found}", file=sys.stderr)
            told = found
            await asyncio.sleep(pause_s)
        return time.monotonic() - self.began
