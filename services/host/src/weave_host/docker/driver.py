"""Docker's network and IPAM driver.

No call names the container, and its namespace may not exist yet. So an attachment gets a random
id, and the router creates its interface in a temporary namespace. From there it moves to the host,
where Docker takes it. Docker sets its routes.

dockerd keeps the capabilities of the first plugin `weavemesh` that it met, maybe Weave Net's.
Then nothing shows which requests for addresses belong together. So each address is allocated alone,
and CreateEndpoint merges them.
"""

from __future__ import annotations

import contextlib
import os
import secrets
from pathlib import Path
from typing import Any

from weave.host.v1.state_pb2 import Container, Port
from weave.types.v1.types_pb2 import AttachmentKey
from weave_host import plugin_server, programs
from weave_host.collector import Collector, parked_name
from weave_host.containers import Containers
from weave_host.core.addresses import GATEWAYS, family, single
from weave_host.network import DRIVER, NAME, Network, text_of
from weave_host.plugin_server import Json
from weave_model.attachment import DOCKER
from weave_model.errors import Absent, Invalid

_SOCKET = Path(f"/run/docker/plugins/{DRIVER}.sock")
_NAMESPACES = Path("/run/netns")
_LABEL = "com.docker.network."
_PROTOCOLS = {6: "tcp", 17: "udp"}
_NEXT_HOP, _CONNECTED = 0, 1
# Ours, and the one that dockerd may remember from Weave Net.
_SPACES = NAME, "weavelocal"
_NO_FIXED_ADDRESSES = "--gateway and --aux-address are not supported"


class Driver:
    """Keeps nothing in memory between two calls, so it can restart between any two."""

    def __init__(self, network: Network, containers: Containers, collector: Collector) -> None:
        self._network = network
        self._containers = containers
        self._collector = collector

    async def serve(self) -> None:
        """Serves until it is cancelled. Raises DomainError or OSError."""
        for left in _NAMESPACES.glob(f"{DOCKER}-*"):  # noqa: ASYNC240
            await programs.run("ip", "netns", "delete", left.name)
        spaces = {"LocalDefaultAddressSpace": NAME, "GlobalDefaultAddressSpace": NAME}
        calls: plugin_server.Calls = {
            "Plugin.Activate": {"Implements": ["NetworkDriver", "IpamDriver"]},
            # After a rollback, the former driver needs it.
            "IpamDriver.GetCapabilities": {"RequiresMACAddress": True},
            "IpamDriver.GetDefaultAddressSpaces": spaces,
            "IpamDriver.RequestPool": self._request_pool,
            "IpamDriver.ReleasePool": {},
            "IpamDriver.RequestAddress": self._request_address,
            "IpamDriver.ReleaseAddress": self._release_address,
            "NetworkDriver.GetCapabilities": {"Scope": "local", "ConnectivityScope": "global"},
            "NetworkDriver.CreateNetwork": self._create_network,
            "NetworkDriver.DeleteNetwork": {},
            "NetworkDriver.CreateEndpoint": self._create_endpoint,
            "NetworkDriver.DeleteEndpoint": self._delete_endpoint,
            "NetworkDriver.EndpointOperInfo": {"Value": {}},
            "NetworkDriver.Join": self._join,
            "NetworkDriver.Leave": {},
            "NetworkDriver.ProgramExternalConnectivity": self._publish,
            "NetworkDriver.RevokeExternalConnectivity": self._revoke,
        }
        await plugin_server.serve(_SOCKET, calls)

    async def _request_pool(self, asked: Json) -> Json:
        # If the driver chose the pool, Docker 20 would find our route to it, and ask forever.
        pool, subnets = asked["Pool"], [f.default_subnet for f in await self._network.families()]
        if pool not in subnets or asked.get("SubPool"):
            raise Invalid(f"use the network `{NAME}`, or --subnet {' --subnet '.join(subnets)}")
        gateway = single(GATEWAYS[family(pool)])
        return {"PoolID": pool, "Pool": pool, "Data": {f"{_LABEL}gateway": gateway}}

    async def _create_network(self, asked: Json) -> None:
        pools = [*(asked.get("IPv4Data") or ()), *(asked.get("IPv6Data") or ())]
        if any(pool["AddressSpace"] not in _SPACES for pool in pools):
            raise Invalid(f"use the network `{NAME}`, or --ipam-driver {DRIVER}")
        if any(pool.get("AuxAddresses") for pool in pools):
            raise Invalid(_NO_FIXED_ADDRESSES)
        if _option(asked, "internal"):
            raise Invalid("--internal is not supported: the containers would reach the outside")

    async def _request_address(self, asked: Json) -> Json:
        version = family(asked["PoolID"])
        wanted = [single(asked["Address"])] if asked.get("Address") else []
        if (asked.get("Options") or {}).get("RequestAddressType") == f"{_LABEL}gateway":
            if wanted != [single(GATEWAYS[version])]:
                raise Invalid(_NO_FIXED_ADDRESSES)
            return {"Address": wanted[0]}
        if wanted:
            await self._collector.collect(wanted)
        own = {each.family: each for each in await self._network.families()}[version]
        subnet = own.universe if wanted else own.default_subnet
        allocated = await self._network.allocate(self._new_key(), wanted, [subnet])
        return {"Address": allocated.addresses[0]}

    async def _release_address(self, asked: Json) -> None:
        address = single(asked["Address"])
        for allocation in await self._network.allocations():
            if allocation.key.network == DOCKER and address in allocation.addresses:
                self._collector.give_up(allocation.key)
                await self._collector.collect([address])

    async def _create_endpoint(self, asked: Json) -> Json:
        interface = asked["Interface"]
        addresses = [single(a) for a in map(interface.get, ("Address", "AddressIPv6")) if a]
        parts, key = await self._holders(addresses), self._new_key()
        attachment = await self._network.merge(parts, key, addresses)
        namespace = f"{DOCKER}-{key.container_id}"
        attachment.mac, attachment.no_routes = interface.get("MacAddress") or "", True
        attachment.netns_path = str(_NAMESPACES / namespace)
        await programs.run("ip", "netns", "add", namespace)
        try:
            mac = await self._network.attach(attachment)
            to_host = ("netns", str(os.getpid()), "name", parked_name(key))
            await programs.run("ip", "-n", namespace, "link", "set", key.interface, *to_host)
        finally:
            await programs.run("ip", "netns", "delete", namespace)
        self._containers.details[text_of(key)] = Container(endpoint=asked["EndpointID"])
        await self._containers.refresh()
        # Docker refuses an answer that repeats its own choice.
        return {} if attachment.mac else {"Interface": {"MacAddress": mac}}

    async def _delete_endpoint(self, asked: Json) -> None:
        with contextlib.suppress(Absent):
            key = self._key_of(asked)
            self._collector.give_up(key)
            await self._network.detach(key)
            await self._containers.refresh()

    async def _join(self, asked: Json) -> Json:
        ranges = {each.family: each.universe for each in await self._network.families()}
        await self._containers.refresh()
        key = self._key_of(asked)
        answer: Json = {"InterfaceName": {"SrcName": parked_name(key), "DstPrefix": "eth"}}
        routes = answer["StaticRoutes"] = []
        for version in map(family, self._containers.attached[text_of(key)].attachment.addresses):
            gateway = answer["Gateway" if version == 4 else "GatewayIPv6"] = GATEWAYS[version]
            routes += [
                {"Destination": single(gateway), "RouteType": _CONNECTED},
                # Another network of the container may get the default route.
                {"Destination": ranges[version], "RouteType": _NEXT_HOP, "NextHop": gateway},
            ]
        return answer

    async def _publish(self, asked: Json) -> None:
        if ports := list(map(_port, _option(asked, "portmap") or ())):
            await self._containers.publish(text_of(self._key_of(asked)), ports)

    async def _revoke(self, asked: Json) -> None:
        with contextlib.suppress(Absent):
            await self._containers.publish(text_of(self._key_of(asked)), ())

    def _new_key(self) -> AttachmentKey:
        key = _key(secrets.token_hex(14))
        self._collector.protect(key)
        return key

    async def _holders(self, addresses: list[str]) -> list[AttachmentKey]:
        """The allocations from RequestAddress that have these addresses. Raises Absent."""
        attached = await self._network.attachments()
        holders = {
            address: each.key
            for each in await self._network.allocations()
            if each.key.network == DOCKER and text_of(each.key) not in attached
            for address in each.addresses
        }
        if missing := [each for each in addresses if each not in holders]:
            raise Absent(f"{' '.join(missing)} is not allocated: start the container again")
        return [holders[each] for each in addresses]

    def _key_of(self, asked: Json) -> AttachmentKey:
        for key, details in self._containers.details.items():
            if details.endpoint and details.endpoint == asked["EndpointID"]:
                return _key(key.split("/")[1])
        raise Absent(f"endpoint {asked['EndpointID']} is gone: start the container again")


def _key(container_id: str) -> AttachmentKey:
    return AttachmentKey(network=DOCKER, container_id=container_id, interface="eth0")


def _option(asked: Json, name: str) -> Any:
    return (asked.get("Options") or {}).get(_LABEL + name)


def _port(binding: Json) -> Port:
    port, host_port = binding["Port"], binding["HostPort"]
    if not host_port or binding.get("HostPortEnd", 0) > host_port:
        raise Invalid(
            f"name one port of the host, such as -p 8080:{port}:"
            " Docker cannot show a port that a plugin chooses"
        )
    protocol = _PROTOCOLS.get(binding["Proto"], "")
    return Port(protocol=protocol, host_address=binding["HostIP"], host_port=host_port, port=port)
