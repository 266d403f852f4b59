"""After a restore of etcd, resource versions go back."""

from __future__ import annotations

import asyncio

from weave_gossip.kubernetes.configmap import ConfigMapCoordination
from weave_runtime.cancelling import cancel_until_done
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

    hold(server, "100", "uninstall")
    server.cut()

    await eventually(lambda: list(coordination.entries.items) == ["uninstall"])
    await cancel_until_done(following)
