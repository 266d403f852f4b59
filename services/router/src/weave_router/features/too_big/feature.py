"""Gives the errors about packets of tunnels to the paths."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from math import inf
from typing import TYPE_CHECKING

from weave_model.prefix import Family, Prefix
from weave_router.core.planner.inputs import Inputs, Share
from weave_router.features.too_big import kernel
from weave_router.features.too_big.core import rules
from weave_router.features.too_big.core.message import TooBig, parse
from weave_router.kernel.firewall.packet_log import PacketLog
from weave_router.node.feature import Feature
from weave_router.router import Router
from weave_runtime.observability.logs import once_per

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub
    from weave.ipam.v1.ipam_pb2_grpc import IpamAsyncStub

# A program of the host may need what the kernel has learnt, and loses a packet to learn it again.
FORGET_S = 60.0

log = logging.getLogger(__name__)
log.addFilter(once_per(600))


class TooBigErrors(Feature):
    """Belongs to one event loop."""

    def __init__(self, router: Router, errors: PacketLog | None) -> None:
        """Without `errors`, only the routine probes find a narrower path."""
        self._driver = router.driver
        self._proc_sys = router.config.proc_sys
        self._errors = errors
        # By the address of a peer. None stands for all of IPv4.
        self._forgotten_at: dict[Prefix | None, float] = {}

    async def run(self, gossip: GossipAsyncStub, ipam: IpamAsyncStub) -> None:
        """Reads the errors forever."""
        if self._errors is None:
            return
        loop, descriptor = asyncio.get_running_loop(), self._errors.fileno()
        loop.add_reader(descriptor, self._read, self._errors)
        try:
            await loop.create_future()
        finally:
            loop.remove_reader(descriptor)

    def close(self) -> None:
        """See `Feature`."""
        if self._errors:
            self._errors.close()

    def plan(self, inputs: Inputs) -> Share:
        """See `Feature`."""
        return Share(rules.addition if self._errors else rules.without_log)

    def _read(self, errors: PacketLog) -> None:
        # The next large packet repeats a lost error.
        with contextlib.suppress(OSError):
            for packet, is_own in errors.read():
                error = parse(packet, is_own=is_own)
                if error and self._driver.hint_mtu(error.destination, error.mtu) and error.is_own:
                    self._forget(error)

    def _forget(self, error: TooBig) -> None:
        """The kernel has believed an error about another packet to the peer. It would refuse the
        probes, too, and so confirm that error."""
        key, now = error.destination, time.monotonic()
        scope = key if key.family is Family.IPV6 else None
        if now < self._forgotten_at.get(scope, -inf) + FORGET_S:
            return
        recent = {k: at for k, at in self._forgotten_at.items() if now < at + FORGET_S}
        self._forgotten_at = recent | {scope: now}
        try:
            kernel.forget_path_mtu(key, self._proc_sys)
        except OSError as failure:
            log.warning("cannot clear the kernel's cached path MTU: %s", failure)
