"""After a restore of etcd, resource versions go back."""

from __future__ import annotations

import asyncio

from weave.gossip.v1 import gossip_pb2
from weave_gossip.kubernetes.configmap import ConfigMapCoordination
from weave_gossip.service.servicer import CoordinationService
from weave_runtime.rpc.coordination import Entry
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import eventually


def hold(server, version, key):
    metadata = {"name": "weave-net", "resourceVersion": version}
    path = "/api/v1/namespaces/ns/configmaps/weave-net"
    server._version = int(version)
    server.objects[path] = {"metadata": metadata, "data": {key: "1:"}}


async def test_new_list_counts_although_its_version_is_lower(server):
    hold(server, "9000", "before")
    coordination = ConfigMapCoordination(server.client(), "ns", "weave-net")
    following = asyncio.create_task(coordination.follow())
    await eventually(lambda: any("watch=1" in request for request in server.requests))
    assert list(coordination.entries.items) == ["before"]

    hold(server, "100", "after")
    server.cut()

    await eventually(lambda: list(coordination.entries.items) == ["after"])
    await cancel_until_done(following)


async def test_watcher_gets_a_snapshot_when_a_key_is_lost(server):
    coordination = ConfigMapCoordination(server.client(), "ns", "weave-net")
    coordination.entries.replace({"lost": Entry(1, b""), "kept": Entry(1, b"")})
    coordination.entries.complete()
    watch = CoordinationService(coordination).Watch(gossip_pb2.WatchRequest(), None)
    while not (await anext(watch)).HasField("synced"):
        pass

    coordination.entries.remove("lost")

    told = [await anext(watch) for _ in range(3)]
    await watch.aclose()
    assert [each.WhichOneof("event") for each in told] == ["snapshot_start", "entry", "synced"]
    assert told[1].entry.key == "kept"
