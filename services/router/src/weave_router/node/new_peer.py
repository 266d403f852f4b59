"""Lets the router of a reused or cloned Kubernetes node begin without the former peer's state.

That state could bring the encryption mode of another cluster into this one.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress

from weave.gossip.v1 import gossip_pb2
from weave.gossip.v1.gossip_pb2_grpc import GossipStub
from weave_model.errors import DomainError
from weave_model.peer import PeerName
from weave_router.config import Config
from weave_router.node.records import STATE_FORMAT, Records
from weave_runtime.rpc.client import connect
from weave_runtime.rpc.status import domain_errors
from weave_runtime.store import Store, former_state

_ASK_S = 5.0
# gossip starts at the same time.
_RETRY_S = 0.1

log = logging.getLogger(__name__)


def may_be_new(config: Config) -> bool:
    """Whether gossip may give this machine another name."""
    return bool(config.kube_node) and not former_state.has_pods()


async def decided_name(config: Config) -> PeerName | None:
    """Waits until gossip has judged the state. None: pods run, so there is nothing to wait for."""
    if not may_be_new(config):
        return None
    log.info("waiting for gossip to say this peer's name")
    request = gossip_pb2.GetStatusRequest(brief=True)
    async with connect(config.run_dir / "gossip" / "api.sock") as channel:
        while True:
            with suppress(DomainError, ValueError), domain_errors():
                status = await GossipStub(channel).GetStatus(request, timeout=_ASK_S)
                return PeerName.parse(status.name)
            await asyncio.sleep(_RETRY_S)


async def leave_former_state(store: Store, config: Config, name: PeerName) -> None:
    """Sets the state aside if another peer has written it. Raises StoreError."""
    _, facts = await Records(store).load()
    if facts.name is not None and facts.name != name:
        await former_state.set_aside(store, config.state_dir, STATE_FORMAT, facts.name)
