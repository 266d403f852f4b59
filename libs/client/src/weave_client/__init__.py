"""Asks the services of a weave-net node.

    import weave_client

    with weave_client.Node() as node:
        for allocation in node.allocations():
            print(allocation.pod, *allocation.addresses)

`AsyncNode` has the same methods for asyncio. All addresses are text.
"""

# A process that only carries calls needs none of the lazy ones, and starts for each node.
from weave_client.channels import ANSWER_TIMEOUT_S, RUN_DIR, Certificates
from weave_client.errors import NotAnswering, NotFound, ServiceError, errors_of
lazy from weave_client.asynchronous import AsyncNode
lazy from weave_client.calls import read_path
lazy from weave_client.record import Edge, Party, Record, read_record
lazy from weave_client.synchronous import Node
lazy from weave_client.values import (
    Allocation,
    Cause,
    Decision,
    Drop,
    End,
    Flow,
    Flows,
    Path,
    Peer,
    Verdict,
)

__all__ = [
    "ANSWER_TIMEOUT_S",
    "RUN_DIR",
    "Allocation",
    "AsyncNode",
    "Cause",
    "Certificates",
    "Decision",
    "Drop",
    "Edge",
    "End",
    "Flow",
    "Flows",
    "Node",
    "NotAnswering",
    "NotFound",
    "Party",
    "Path",
    "Peer",
    "Record",
    "ServiceError",
    "Verdict",
    "errors_of",
    "read_path",
    "read_record",
]
