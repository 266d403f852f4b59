"""Answers Router.ReadFirewall."""

from __future__ import annotations

import asyncio

from weave.router.v1 import router_pb2 as pb
from weave_model.errors import Exhausted, Invalid, NotReady
from weave_netlink.socket import TooMany
from weave_router.kernel.firewall import table_messages
from weave_runtime.tasks.cancelling import in_thread

_TABLES = ("weave", "weave-npc")
# A node with 1,000 peers and 250 pods has less than one.
_MOST_MIB = 8
# `weave verify` needs 8. Each name costs a question to the kernel, even if there is no such set.
_MOST_SETS = 16
# linux/netfilter/nf_tables.h: NFT_SET_MAXNAMELEN, with the terminating zero.
_LONGEST_NAME = 255


class FirewallReader:
    """Reads the tables of weave-net, one at a time. Belongs to one event loop."""

    def __init__(self) -> None:
        self._turn = asyncio.Lock()

    async def read(self, request: pb.ReadFirewallRequest) -> pb.ReadFirewallResponse:
        """See the proto. Raises Invalid, Exhausted, NotReady."""
        table, sets = request.table, tuple(request.sets)
        if table not in _TABLES:
            raise Invalid(f"table {table!r}: use {' or '.join(_TABLES)}")
        if len(sets) > _MOST_SETS or any(len(each.encode()) > _LONGEST_NAME for each in sets):
            raise Invalid(f"sets: use at most {_MOST_SETS} names of at most {_LONGEST_NAME} bytes")
        async with self._turn:
            try:
                messages = await in_thread(
                    lambda: table_messages.read(table, sets, _MOST_MIB << 20)
                )
            except TooMany as error:
                raise Exhausted(f"the table {table} has more than {_MOST_MIB} MiB") from error
            except OSError as error:
                raise NotReady(f"the router cannot read the table {table}: {error}") from error
        return pb.ReadFirewallResponse(payload=messages)
