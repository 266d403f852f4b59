"""Carries out ADD and DEL, for whole attachments and for addresses alone."""

from __future__ import annotations

import asyncio
import logging
import os
import time
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from weave_cni_shim.addresses.source import IpamPlugin
from weave_cni_shim.addresses.sources import AddressSources
from weave_cni_shim.attach.address_adds import AddressAdds
from weave_cni_shim.attach.attacher import Attacher, AttachRequest
from weave_cni_shim.attach.spool import Spool
from weave_cni_shim.core.add_options import AddOptions
from weave_cni_shim.core.call import Call, removal_of
from weave_cni_shim.core.failure import CniError, Code
from weave_cni_shim.core.result import add_result, ipam_result
from weave_model.attachment import AttachmentKey
from weave_model.errors import DomainError, TimedOut

# The spool finishes a DEL that takes longer.
DEL_S = 10.0

_OWN_NETNS = Path("/proc/self/ns/net")

log = logging.getLogger(__name__)


class Lifecycle:
    """Creates and removes attachments for a runtime. Raises DomainError or CniError."""

    def __init__(
        self,
        attacher: Attacher,
        address_adds: AddressAdds,
        sources: AddressSources,
        spool: Spool,
        *,
        mtu: int,
    ) -> None:
        self._attacher = attacher
        self._address_adds = address_adds
        self._sources = sources
        self._spool = spool
        self._mtu = mtu

    def is_repeated(self, key: AttachmentKey) -> bool:
        """Whether more than one ADD got the current address of the attachment."""
        return self._address_adds.is_repeated(key)

    async def add(self, call: Call, plugin: IpamPlugin | None) -> Mapping[str, Any]:
        """Carries out an ADD and returns its result. An error leaves nothing behind."""
        options, previous = call.add_options(), call.config.previous()
        began = time.monotonic()
        await self._spool.settled(call.key)
        if call.is_ipam:
            return await self._add_address(call, options)
        _refuse_own_netns(call)
        wanted = AttachRequest(
            key=call.key,
            netns=call.sandbox,
            removal=removal_of(call.request),
            source=self._sources.for_add(call, plugin, options.subnets, options.requested),
            workload=options.workload,
            routes=options.routes,
            mtu=options.mtu or self._mtu,
            mac=options.mac,
            host_ports=options.host_ports,
            limits=options.limits,
        )
        for wrong, right in options.misspelt.items():
            log.warning(
                "field %r of network %s has no effect: write %r", wrong, call.key.network, right
            )
        if options.lost_ports:
            log.warning(
                "host ports do not lead to this pod: install the plugin portmap, or chain it",
                extra={"attachment": str(call.key), "ports": sorted(options.lost_ports)},
            )
        spent_s = time.monotonic() - began
        attached = await self._attacher.attach(wanted, spent_s=spent_s)
        log.debug("attached", extra={"attachment": str(call.key)})
        return add_result(
            replace(attached, netns=call.netns),
            cni_version=call.config.cni_version,
            dns=options.dns,
            previous=previous,
        )

    async def delete(self, call: Call, plugin: IpamPlugin | None) -> None:
        """Carries out a DEL, or stores it for later."""
        try:
            await self._remove_soon(call, plugin)
        except DomainError as error:
            # A failed DEL would keep the pod forever. So it is stored here and done later.
            try:
                await self._spool.keep(call.request)
            except OSError as disk:
                raise CniError(
                    Code.TRY_AGAIN, str(error), f"and the DEL cannot be stored: {disk.strerror}"
                ) from error
            log.warning("stored a DEL for later: %s", error, extra={"attachment": str(call.key)})

    async def remove(self, call: Call, plugin: IpamPlugin | None) -> None:
        """Removes an attachment now. Raises an error if a part of it remains."""
        if call.is_ipam:
            await self._address_adds.release(call.key)
        else:
            source = self._sources.for_del(call, plugin)
            await self._attacher.detach(call.key, call.netns, source)

    async def _remove_soon(self, call: Call, plugin: IpamPlugin | None) -> None:
        """Like `remove`, with a time limit for the waiting runtime. Another IPAM
        plugin has its own limit."""
        try:
            async with asyncio.timeout(None if plugin else DEL_S):
                await self.remove(call, plugin)
        except TimeoutError as error:
            raise TimedOut(f"not finished within {DEL_S:g} s") from error

    async def _add_address(self, call: Call, options: AddOptions) -> Mapping[str, Any]:
        allocated = await self._address_adds.allocate(
            call.key, options.workload, options.subnets, options.requested, removal_of(call.request)
        )
        return ipam_result(
            allocated.addresses,
            options.gateways,
            options.routes or (),
            cni_version=call.config.cni_version,
            dns=options.dns,
        )


def _refuse_own_netns(call: Call) -> None:
    try:
        is_own = os.path.samestat(Path(call.netns).stat(), _OWN_NETNS.stat())
    except OSError, ValueError:
        return  # the router sees the namespaces of the host and reports the error
    if is_own and not call.may_use_own_netns:
        raise CniError(
            Code.INVALID_NETNS, f"CNI_NETNS {call.netns} is the plugin's own network namespace"
        )
