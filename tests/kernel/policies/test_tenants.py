"""Whatever one tenant writes, a quiet namespace beside it is served.

npc is a process of its own, among 1,000 pods. `pytest --sim-seed N` gives other sizes and orders.
"""

from __future__ import annotations

import asyncio
import resource
from random import Random

import pytest

from bench.policy import cluster, service
from bench.processes import peak_mib, processor_s
from tests import large_policies as large
from tests.kernel.policies.rig import CORE, DB, NETWORKING, WEB, Rig, admit
from tests.kernel.policy_host import policy_host
from weave.npc.v1 import npc_pb2
from weave.types.v1 import types_pb2
from weave_npc.core.enforcement.budget import Cost
from weave_runtime.testing.waiting import eventually

pytestmark = pytest.mark.kernel

PODS, TENANT_PODS = 1000, 20
# Of npc. 0.4.0 took 700 MiB for 500 peers with 500 ranges, and 34 s for 15,000 ipBlocks.
MOST_MIB, MOST_CPU_S = 300, 10
# This shape fills the budget of rules, and npc checks that after each batch of its events.
TIMES_AS_LONG = {large.wide_subjects: 4}
# cni-shim gives an admission this time, and the kubelet a probe.
ANSWER_S = 10
QUIET, QUIET_POD, QUIET_PEER = cluster.team(0), cluster.address(0), "192.0.2.1"
TARGET = {4: "10.33.0.1", 6: "fd33::1"}
STRANGER = {4: "198.51.100.1", 6: "2001:db8:1::1"}
OWN_PORT, NEW = 7, "10.1.0.4"
SMALL = {"podSelector": {}, "ingress": [{"ports": [{"port": OWN_PORT}]}]}
# The largest size, a source and a port that it allows, or else the words of its refusal.
BLOCK = large.block(1).removesuffix("/32")
CASES = (
    (large.blocks, 30_000, (BLOCK, large.PORT)),
    (large.peers_with_ranges, 4000, (BLOCK, large.FIRST_PORT + 11)),
    (large.wide_selectors, 8000, (QUIET_POD, large.PORT)),
    (large.small_policies, 2000, ("10.33.0.2", large.FIRST_PORT + 1)),
    (large.selectors_with_named_ports, 3000, ("fd33::2", large.PORT)),
    (large.exceptions, 20_000, ("2001:db8::1", large.FIRST_PORT)),
    (large.blocks_with_exceptions, 10_000, ("100.64.1.1", large.FIRST_PORT)),
    (large.port_for_each_selector, 2000, (QUIET_POD, large.FIRST_PORT + 1)),
    (large.cluster_passes, 10, ()),
    (large.blocks, 120_000, "its spec has more than 2 MiB"),
    (large.empty_rules, 500_000, "it has more than 10,000 rules"),
    (large.set_for_each_selector, 2000, "too many addresses and ports"),
    (large.list_for_each_port, 5000, "too many lists"),
    (large.wide_subjects, 3600, "too many rules"),
    (large.long_lists, 20, "its namespace has more than 8 MiB"),
)


class Scene:
    def __init__(self, made, host):
        self.made, self.host, self.api = made, host, made.api
        self.is_quiet_open = False

    async def populate(self):
        await self.api.put("/apis/policy.networking.k8s.io/v1beta1", {})
        for name in ("tenant", *map(cluster.team, range(cluster.TEAMS))):
            labels = {"tenant": "true"} if name != QUIET else {}
            await self.api.put(f"{CORE}/namespaces/{name}", {"metadata": {"labels": labels}})
        await self.made.admit(0)
        for number in range(TENANT_PODS):
            await self.add_tenant_pod(number)

    async def add_tenant_pod(self, number):
        name, ports = f"pod-{number}", [{"name": "port-0", "containerPort": large.PORT}]
        metadata = {"namespace": "tenant", "uid": name, "labels": large.labels(number)}
        spec = {"nodeName": cluster.NODE, "containers": [{"ports": ports}]}
        await self.api.put(
            f"{CORE}/namespaces/tenant/pods/{name}", {"metadata": metadata, "spec": spec}
        )
        request = npc_pb2.AdmitRequest(
            key=types_pb2.AttachmentKey(network="t", container_id=name, interface="eth0"),
            workload=types_pb2.Workload(namespace="tenant", name=name, uid=name),
            addresses=[f"10.33.0.{number + 1}/32", f"fd33::{number + 1}/128"],
        )
        await self.made.stub.Admit(request, timeout=ANSWER_S)

    async def put(self, namespace, name, spec):
        path = f"{NETWORKING}/namespaces/{namespace}/networkpolicies/{name}"
        if "tier" in spec:
            path = f"/apis/policy.networking.k8s.io/v1beta1/clusternetworkpolicies/{name}"
        metadata = {} if "tier" in spec else {"namespace": namespace}
        await self.api.put(path, {"metadata": metadata, "spec": spec})
        return path

    async def status(self):
        return await self.made.stub.GetStatus(npc_pb2.GetStatusRequest(), timeout=ANSWER_S)

    async def settled(self, policies):
        """npc answers all the time, and a new pod of the quiet namespace starts."""
        async with asyncio.timeout(60):
            while (status := await self.status()).policies != policies:
                assert status.ready
                await asyncio.sleep(0.05)
        await self.made.retire(cluster.TEAMS)
        assert await self.made.admit(cluster.TEAMS) < ANSWER_S
        return await self.status()

    async def turn_quiet_policy(self, others):
        self.is_quiet_open = not self.is_quiet_open
        await self.put(QUIET, "quiet", {"podSelector": {}, "ingress": [{}] * self.is_quiet_open})
        await eventually(lambda: self.passes(QUIET_PEER, 80, QUIET_POD) is self.is_quiet_open)
        assert (await self.status()).policies == others + 1

    def passes(self, source, port, destination=""):
        return self.host.passes(
            source, destination or TARGET[6 if ":" in source else 4], "TCP", port
        )

    def has_event(self, policy, words):
        events = (item for path, item in self.api.objects.items() if "/events/" in path)
        names = (each["involvedObject"]["name"] for each in events if words in each["message"])
        return any(policy.endswith(f"/{name}") for name in names)


async def try_case(scene, number, specs, expected):
    paths = [await scene.put("tenant", f"large-{number}-{n}", e) for n, e in enumerate(specs)]

    status = await scene.settled(len(specs) + 2)

    # npc explains each of these drops.
    for port in range(100, 300):
        scene.host.send_first(STRANGER[4], TARGET[4], "TCP", port)
    await scene.turn_quiet_policy(len(specs) + 1)
    for family, stranger in STRANGER.items():
        assert scene.passes(stranger, OWN_PORT), "the tenant's small policy has failed"
        assert not scene.passes(stranger, OWN_PORT + 1, TARGET[family])
    refused = [each for each in status.problems if each.texts[0].startswith("refused")]
    if isinstance(expected, str):
        assert refused
        assert all("tenant/large" in e.policy and expected in e.texts[0] for e in refused)
        await eventually(lambda: any(scene.has_event(e.policy, expected) for e in refused))
    else:
        assert not refused
        assert not expected or scene.passes(*expected)
    for path in paths:
        await scene.api.delete(path)
    assert not (await scene.settled(2)).problems


@pytest.mark.long
@pytest.mark.timeout(600)
def test_large_and_odd_policies_harm_no_other_namespace(tmp_path, request):
    rng = Random(request.config.getoption("--sim-seed") or 0)

    async def run(host):
        async with service.running(tmp_path, PODS, 0) as made:
            scene, pid = Scene(made, host), made.process.pid
            resource.prlimit(pid, resource.RLIMIT_DATA, (1 << 30, 1 << 30))
            await scene.populate()
            await scene.put("tenant", "small", SMALL)
            await scene.turn_quiet_policy(1)
            for number, (shape, most, expected) in enumerate(rng.sample(CASES, len(CASES))):
                size, cpu_s = rng.randint(most * 3 // 4, most), processor_s(pid)
                print(shape.__name__, size)

                await try_case(scene, number, shape(size, rng), expected)

                assert processor_s(pid) - cpu_s < MOST_CPU_S * TIMES_AS_LONG.get(shape, 1)
                assert peak_mib(pid) < MOST_MIB
                print(f"  {processor_s(pid) - cpu_s:.1f} s of CPU, {peak_mib(pid):.0f} MiB")

    with policy_host(["10.9.0.1"]) as host:
        host.space.call(lambda: asyncio.run(run(host)))


async def test_new_pod_waits_for_the_postponed_policies_of_its_namespace(rig: Rig):
    async with rig.service() as made:
        await admit(made, "db", DB)
        assert await rig.passes(WEB, NEW)
        made.cluster.intake.charge("shop", Cost(rules=10_000))
        await rig.put_policy("later", {"podSelector": {"matchLabels": {"app": "new"}}})
        # It follows in the same watch.
        quiet = {"metadata": {"namespace": "quiet"}, "spec": SMALL}
        await rig.api.put(f"{NETWORKING}/namespaces/quiet/networkpolicies/last", quiet)
        await eventually(lambda: any(ref.name == "last" for ref in made.enforcement.world.policies))
        await rig.put_pod("new", "new")

        await admit(made, "new", NEW)

        assert not await rig.passes(WEB, NEW)
