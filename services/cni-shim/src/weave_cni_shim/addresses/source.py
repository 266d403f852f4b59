"""The source of an attachment's addresses: our own ipam, or another IPAM plugin.

Addresses of another plugin are claimed in ipam as well. So their blocks belong to this node,
packets from other nodes find them, and two nodes never use the same address.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Protocol

from weave_cni_shim.addresses.delegations import Delegations
from weave_cni_shim.clients.backends import Ipam
from weave_cni_shim.clients.executable import call
from weave_cni_shim.core.address import InterfaceAddress
from weave_cni_shim.core.call import Call, Command, removal_of
from weave_cni_shim.core.config import OWN_IPAM
from weave_cni_shim.core.delegation import (
    PluginMissing,
    check_name,
    parse_delegated,
    parse_error,
)
from weave_cni_shim.core.failure import CniError, Code
from weave_cni_shim.core.frame import Request
from weave_cni_shim.core.port import Allocated
from weave_model.attachment import AttachmentKey, Workload
from weave_model.prefix import Prefix

log = logging.getLogger(__name__)

# host-local takes milliseconds. dhcp waits for a server, by default 10 s.
PLUGIN_S = 30.0


class AddressSource(Protocol):
    """Obtains and returns the addresses of one attachment. Raises DomainError or CniError."""

    async def obtain(self, key: AttachmentKey, workload: Workload, timeout_s: float) -> Allocated:
        """Idempotent. The result says whether the attachment had the addresses before."""

    async def give_back(self, key: AttachmentKey, generation: int) -> None:
        """Idempotent. Generation 0 stands for any."""


class OwnAddresses:
    """Addresses of our ipam."""

    def __init__(
        self, ipam: Ipam, subnets: Sequence[Prefix] = (), requested: Sequence[Prefix] = ()
    ) -> None:
        self._ipam = ipam
        self._subnets = subnets
        self._requested = requested

    async def obtain(self, key: AttachmentKey, workload: Workload, timeout_s: float) -> Allocated:
        """See AddressSource."""
        return await self._ipam.allocate(key, workload, self._subnets, self._requested, timeout_s)

    async def give_back(self, key: AttachmentKey, generation: int) -> None:
        """See AddressSource."""
        await self._ipam.release(key, generation)


class IpamPlugin:
    """An IPAM plugin of another project, for one request of the runtime."""

    def __init__(self, name: str, request: Request, directories: Iterable[Path]) -> None:
        self._name = name
        self._request = request
        self._directories = tuple(directories)
        # Its stderr, which the runtime gets (S52).
        self.stderr = b""

    @property
    def removal(self) -> Request:
        """The DEL for the attachment of the request."""
        return removal_of(self._request)

    async def run(self, command: Command) -> bytes:
        """Returns its stdout. Raises CniError with the plugin's own error,
        or if it cannot be run."""
        executable = self._found()
        environ = {
            name: value for name, value in self._request.environ.items() if name.startswith("CNI_")
        }
        environ |= {"PATH": os.defpath, "CNI_COMMAND": command.value}
        try:
            async with asyncio.timeout(PLUGIN_S):
                found = await call(executable, self._request.stdin, environ)
        except TimeoutError as error:
            text = f"{self._name}: no answer within {PLUGIN_S:g} s"
            raise CniError(Code.TRY_AGAIN, text) from error
        except OSError as error:
            text = f"{executable} cannot be run: {error.strerror}"
            raise CniError(Code.INTERNAL, text) from error
        self.stderr += found.stderr
        if found.status:
            raise parse_error(self._name, found.stdout, found.stderr)
        return found.stdout

    def _found(self) -> Path:
        for directory in self._directories:
            path = directory / check_name(self._name)
            if path.is_file():
                return path
        places = ", ".join(map(str, self._directories))
        text = f"IPAM plugin {self._name!r} is not in any of {places}"
        raise PluginMissing(Code.INVALID_CONFIG, text)


def ipam_plugin(call: Call, plugin_dir: Path) -> IpamPlugin | None:
    """The IPAM plugin that a configuration names. None if that is ours."""
    if call.is_ipam or call.config.ipam_type == OWN_IPAM or call.command is Command.VERSION:
        return None
    # The runtime's directories as this process sees them, then our mount of the plugin directory.
    directories = [Path(item) for item in call.path.split(":") if item.startswith("/")]
    return IpamPlugin(call.config.ipam_type, call.request, [*directories, plugin_dir])


class PluginAddresses:
    """Addresses of another IPAM plugin, claimed in ipam.

    Only a DEL with the right configuration can release them. So it is stored before the ADD.
    """

    def __init__(self, ipam: Ipam, plugin: IpamPlugin, name: str, delegations: Delegations) -> None:
        self._ipam = ipam
        self._plugin = plugin
        self._name = name
        self._delegations = delegations

    async def obtain(self, key: AttachmentKey, workload: Workload, timeout_s: float) -> Allocated:
        """See AddressSource."""
        held = await self._ipam.lookup(key)
        if held.addresses:
            # A second ADD would fail: the plugin gave these addresses before and still holds them.
            # The claim fails if this node was removed in the meantime, and another pod has them.
            hosts = [address.host for address in held.addresses]
            generation = await self._ipam.claim(key, workload, hosts, timeout_s)
            return Allocated(held.addresses, generation, existed=True)
        await self._delegations.note(key, self._plugin.removal)
        given = parse_delegated(self._name, await self._plugin.run(Command.ADD))
        generation = await self._ipam.claim(key, workload, given.addresses, timeout_s)
        return Allocated(
            tuple(map(InterfaceAddress.alone, given.addresses)),
            generation,
            routes=given.routes or None,
            dns=given.dns,
        )

    async def give_back(self, key: AttachmentKey, generation: int) -> None:
        """See AddressSource."""
        try:
            await self._plugin.run(Command.DEL)
        except CniError as error:
            # The plugin may be uninstalled. Or it gave no address, because the configuration was
            # edited since the ADD. The pod must still be removed.
            if not isinstance(error, PluginMissing) and self._delegations.of(key) is not None:
                raise
            log.warning("could not return an address: %s", error.message)
        await self._ipam.release(key, generation)
        self._delegations.forget(key)
