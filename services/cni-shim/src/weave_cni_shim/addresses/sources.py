"""Chooses where the addresses of an attachment come from."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from weave_cni_shim.addresses.delegations import Delegations
from weave_cni_shim.addresses.source import (
    AddressSource,
    IpamPlugin,
    OwnAddresses,
    PluginAddresses,
    ipam_plugin,
)
from weave_cni_shim.clients.backends import Ipam
from weave_cni_shim.core.call import Call
from weave_model.attachment import AttachmentKey
from weave_model.prefix import Prefix


class AddressSources:
    """Our ipam, or the IPAM plugin that a configuration names."""

    def __init__(self, ipam: Ipam, delegations: Delegations, plugin_dir: Path) -> None:
        self._ipam = ipam
        self._delegations = delegations
        self._plugin_dir = plugin_dir

    def plugin(self, call: Call) -> IpamPlugin | None:
        """The other IPAM plugin of a request. None: our ipam."""
        return ipam_plugin(call, self._plugin_dir)

    def for_add(
        self,
        call: Call,
        plugin: IpamPlugin | None,
        subnets: Sequence[Prefix],
        requested: Sequence[Prefix],
    ) -> AddressSource:
        """The source for a new attachment."""
        if plugin is not None:
            return self._of_plugin(call, plugin)
        return OwnAddresses(self._ipam, subnets, requested)

    def for_del(self, call: Call, plugin: IpamPlugin | None) -> AddressSource:
        """The source that gave the addresses, even if the configuration has changed since the ADD
        (S30)."""
        stored = self._delegations.of(call.key)
        if stored is not None and stored.config.ipam_type != call.config.ipam_type:
            call, plugin = stored, self.plugin(stored)
        return OwnAddresses(self._ipam) if plugin is None else self._of_plugin(call, plugin)

    def stored(self, key: AttachmentKey) -> AddressSource:
        """The source of an attachment for which no request came."""
        call = self._delegations.of(key)
        plugin = self.plugin(call) if call is not None else None
        if call is None or plugin is None:
            return OwnAddresses(self._ipam)
        return self._of_plugin(call, plugin)

    def _of_plugin(self, call: Call, plugin: IpamPlugin) -> AddressSource:
        return PluginAddresses(self._ipam, plugin, call.config.ipam_type, self._delegations)
