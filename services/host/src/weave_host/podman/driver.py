"""Installs podman's plugin and network, and answers the calls of the plugin."""

from __future__ import annotations

import asyncio
import contextlib
import shlex
import shutil
import sys
from pathlib import Path

from weave.host.v1.state_pb2 import Container, Port
from weave.types.v1.types_pb2 import AttachmentKey
from weave_host import plugin_server, programs
from weave_host.collector import Collector
from weave_host.containers import Containers
from weave_host.core.addresses import GATEWAYS, NAME_SERVER, bare, family
from weave_host.core.names import is_within
from weave_host.core.subnets import advice, read
from weave_host.network import DRIVER, NAME, Network, text_of
from weave_host.plugin_server import Json
from weave_host.podman import plugin
from weave_host.podman.bridges import Bridges
from weave_model.attachment import PODMAN
from weave_model.errors import DomainError, Invalid
from weave_model.prefix import Prefix
from weave_model.subnets import Origin
from weave_model.version import VERSION
from weave_runtime.filesystem.files import replace_file

# In the first of podman's default `netavark_plugin_dirs`.
_PLUGIN = Path("/usr/local/libexec/netavark") / DRIVER


class Podman:
    """`domain` is empty without DNS. All methods raise DomainError or OSError."""

    def __init__(
        self,
        network: Network,
        containers: Containers,
        collector: Collector,
        path: Path,
        domain: str,
        bridges: Bridges,
    ) -> None:
        self._network = network
        self._containers = containers
        self._collector = collector
        self._path = path
        self._domain = domain
        self._bridges = bridges
        self._is_done = False
        self._lock = asyncio.Lock()

    async def serve(self) -> None:
        """Serves until it is cancelled."""
        calls: plugin_server.Calls = {
            "info": {"version": VERSION, "api_version": "1.0.0"},
            "create": self._create,
            "setup": self._set_up,
            "teardown": self._tear_down,
        }
        await plugin_server.serve(self._path, calls)

    async def install(self) -> None:
        """Creates plugin and network once, if the host has podman."""
        async with self._lock:
            if self._is_done or not shutil.which("podman"):
                return
            command = shlex.join([sys.executable, "-IS", plugin.__file__, str(self._path)])
            replace_file(_PLUGIN, f'#!/bin/sh\nexec {command} "$@"\n'.encode(), 0o755)
            # With the CNI back-end, podman has found cni-shim's network of this name.
            if NAME not in await _podman("network", "ls", "--quiet"):
                await _podman("network", "create", "--driver", DRIVER, NAME)
            self._is_done = True

    async def reset(self) -> None:
        """Disconnects all containers from our networks, and removes these and the plugin."""
        async with self._lock:
            self._is_done = True
        if shutil.which("podman"):
            for name in await _podman("network", "ls", "--quiet", f"--filter=driver={DRIVER}"):
                # `network rm --force` would remove the containers.
                for container in await _podman("ps", "-aq", f"--filter=network={name}"):
                    # The members of a pod refuse, and leave with its first container.
                    with contextlib.suppress(DomainError):
                        await _podman("network", "disconnect", name, container)
                await _podman("network", "rm", name)
        with contextlib.suppress(OSError):
            _PLUGIN.unlink()
            _PLUGIN.parent.rmdir()

    async def _create(self, call: Json) -> Json:
        network: Json = call["input"]
        if network.get("internal"):
            raise Invalid("--internal is not supported: the containers would reach the outside")
        if any(s.get("gateway") or s.get("lease_range") for s in network.get("subnets") or ()):
            raise Invalid("--gateway and --ip-range are not supported")
        isolated = _subnets(network)
        if len({each.family for each in isolated}) < len(isolated):
            raise Invalid("give at most one --subnet of each family")
        if isolated:
            await self._network.check_isolated(isolated)
        elif network["name"] != NAME:
            raise Invalid(f"the network has no subnet: {advice(await self._network.defaults())}")
        return network | {"dns_enabled": False, "ipam_options": {"driver": "none"}}

    async def _set_up(self, call: Json) -> Json:
        asked = call["input"]
        key, options = _key(asked), asked["network_options"]
        wanted, ports = options.get("static_ips") or [], _ports(asked)
        aliases = [a for a in options.get("aliases") or () if a != asked["container_id"][:12]]
        if self._domain and is_within(host := asked.get("container_hostname") or "", self._domain):
            aliases.append(host)
        # The last teardown may have been lost.
        await self._tear_down(call)
        await self._collector.collect(wanted)
        self._collector.protect(key)
        attachment = await self._network.allocate(key, wanted)
        attachment.netns_path, attachment.mac = call["netns"], options.get("static_mac") or ""
        name = attachment.workload.name = asked["container_name"]
        try:
            within = await self._network.subnets(key, attachment.addresses)
            mac = await self._network.attach(attachment, within)
            self._containers.details[text_of(key)] = Container(aliases=[name, *aliases])
            await self._containers.publish(text_of(key), ports)
        except DomainError, OSError:
            await self._tear_down(call)
            raise
        subnets = [
            {"ipnet": f"{bare(address)}/{subnet.length}", "gateway": GATEWAYS[subnet.family]}
            for address, subnet in zip(attachment.addresses, within, strict=True)
        ]
        has_dns = self._domain and family(attachment.addresses[0]) == 4
        if has_dns:
            await self._bridges.prepare(call["netns"])
        return {
            "dns_server_ips": [NAME_SERVER] if has_dns else [],
            "dns_search_domains": [self._domain] if has_dns else [],
            "interfaces": {key.interface: {"mac_address": mac, "subnets": subnets}},
        }

    async def _tear_down(self, call: Json) -> None:
        await self._network.remove(_key(call["input"]))
        await self._containers.refresh()
        await self._bridges.release(call["netns"])


async def _podman(*words: str) -> list[str]:
    return (await programs.run("podman", *words)).split()


def _key(asked: Json) -> AttachmentKey:
    interface = asked["network_options"]["interface_name"]
    network, id_ = Origin(PODMAN, asked["container_id"]).within(_subnets(asked["network"]))
    return AttachmentKey(network=network, container_id=id_, interface=interface)


def _subnets(network: Json) -> list[Prefix]:
    return [read(each["subnet"]) for each in network.get("subnets") or ()]


def _ports(asked: Json) -> list[Port]:
    return [
        Port(
            protocol=protocol,
            host_address=each["host_ip"],
            host_port=each["host_port"] + offset,
            port=each["container_port"] + offset,
        )
        for each in asked.get("port_mappings") or ()
        for protocol in each["protocol"].split(",")
        for offset in range(each["range"] or 1)
    ]
