"""Restores the names of pods whose records the router has lost.

Egress addresses and the networks of gateway pods depend on them. The kernel does not have them, but
ipam got the same names with each ADD.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from weave.ipam.v1 import ipam_pb2
from weave_router.attach.sandbox_repairs import SandboxRepairs
from weave_router.node.node import Node
from weave_runtime.rpc.messages import read_key, read_workload
from weave_runtime.rpc.status import domain_errors
from weave_runtime.tasks.retried import Retried

if TYPE_CHECKING:
    from weave.ipam.v1.ipam_pb2_grpc import IpamAsyncStub

_CALL_TIMEOUT_S = 5.0
_RETRY_S = 1.0


async def restore_pod_names(node: Node, repairs: SandboxRepairs, ipam: IpamAsyncStub) -> None:
    """Returns when ipam has answered once, or no attachment lacks its name."""
    with Retried("get the names of running pods from ipam") as asking:
        while any(record.attachment.has_lost_name for record in node.attachments):
            with asking.attempt(), domain_errors():
                answer = await ipam.List(ipam_pb2.ListRequest(), timeout=_CALL_TIMEOUT_S)
                # For a container, ipam may have the name of the engine.
                for pod in (each for each in answer.allocations if each.workload.namespace):
                    await repairs.restore_name(read_key(pod.key), read_workload(pod.workload))
            if not asking.failure:
                return
            await asyncio.sleep(_RETRY_S)
