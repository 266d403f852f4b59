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
import socket
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from weave.host.v1.state_pb2 import Container, Port
from weave.types.v1.types_pb2 import AttachmentKey
from weave_host import plugin_server, programs
from weave_host.collector import Collector, parked_name
from weave_host.containers import Containers
from weave_host.core import subnets
from weave_host.core.addresses import GATEWAYS, bare, single
from weave_host.docker import api, routes
from weave_host.network import DRIVER, NAME, Network, engine_of, text_of
from weave_host.plugin_server import Json
from weave_model.attachment import DOCKER
from weave_model.errors import Absent, Conflict, Invalid
from weave_model.prefix import Prefix
from weave_model.subnets import Origin, origin_of, subnets_of

_SOCKET = Path(f"/run/docker/plugins/{DRIVER}.sock")
_NAMESPACES = Path("/run/netns")
_LABEL = "com.docker.network."
_PROTOCOLS = {6: "tcp", 17: "udp"}
# Begins the id of an isolated pool. dockerd stores that id.
_ISOLATED = "isolated:"
# Ours, and the one that dockerd may remember from Weave Net.
_SPACES = NAME, "weavelocal"
_NO_FIXED_ADDRESSES = "--gateway and --aux-address are not supported"


class Driver:
    """Can restart between any two calls. Only a container that just joins two of its networks
    must start again then."""

    def __init__(self, network: Network, containers: Containers, collector: Collector) -> None:
        self._network = network
        self._containers = containers
        self._collector = collector
        # The sandboxes by key. The router learns them only when a container has started.
        self._joined: dict[str, str] = {}

    async def serve(self) -> None:
        """Serves until it is cancelled. Raises DomainError or OSError."""
        for left in _NAMESPACES.glob(f"{DOCKER}-*"):  # noqa: ASYNC240
            await programs.run("ip", "netns", "delete", left.name)
        spaces = {"LocalDefaultAddressSpace": NAME, "GlobalDefaultAddressSpace": NAME}
        calls: plugin_server.Calls = {
            "Plugin.Activate": {"Implements": ["NetworkDriver", "IpamDriver"]},
            # With this, dockerd chooses the MAC address of an endpoint.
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
        defaults = await self._network.defaults()
        # If the driver chose the pool, Docker 20 would find our route to it, and ask forever.
        if not asked["Pool"]:
            version = 6 if asked.get("V6") else 4
            raise Invalid(f"the network has no IPv{version} subnet: {subnets.advice(defaults)}")
        if asked.get("SubPool"):
            raise Invalid("--ip-range is not supported: all hosts share the whole subnet")
        pool, others = subnets.read(asked["Pool"]), await _pools()
        pool_id = str(pool)
        # `weave launch --adopt` gives it for a network that was one with `weave` before.
        is_shared = (asked.get("Options") or {}).get("shared") == "true"
        is_taken = any(name == NAME for name, _ in others) and not is_shared
        if pool not in defaults.values() or is_taken:
            await self._network.check_isolated([pool])
            pool_id = _ISOLATED + pool_id
            for name, other in others:
                # A network from before a change of the default subnet may have the whole range.
                if other.overlaps(pool) and other not in defaults:
                    raise Conflict(f"{pool} overlaps {other} of `{name}`: use another subnet")
        gateway = single(GATEWAYS[pool.family])
        return {"PoolID": pool_id, "Pool": str(pool), "Data": {f"{_LABEL}gateway": gateway}}

    async def _create_network(self, asked: Json) -> None:
        pools = [*(asked.get("IPv4Data") or ()), *(asked.get("IPv6Data") or ())]
        defaults = await self._network.defaults()
        if any(pool["AddressSpace"] not in _SPACES for pool in pools):
            raise Invalid(f"give --ipam-driver {DRIVER}, too; {subnets.advice(defaults)}")
        if any(pool.get("AuxAddresses") for pool in pools):
            raise Invalid(_NO_FIXED_ADDRESSES)
        if _option(asked, "internal"):
            raise Invalid("--internal is not supported: the containers would reach the outside")
        given = [subnets.read(pool["Pool"]) for pool in pools]
        if len({each.family for each in given}) < len(given):
            raise Invalid("give at most one --subnet of each family")
        if not set(given) <= set(defaults.values()):
            await self._network.check_isolated(given)

    async def _request_address(self, asked: Json) -> Json:
        pool = subnets.read(asked["PoolID"].removeprefix(_ISOLATED))
        wanted = [single(asked["Address"])] if asked.get("Address") else []
        if (asked.get("Options") or {}).get("RequestAddressType") == f"{_LABEL}gateway":
            if wanted != [single(GATEWAYS[pool.family])]:
                raise Invalid(_NO_FIXED_ADDRESSES)
            return {"Address": wanted[0]}
        if wanted:
            await self._collector.collect(wanted)
        key = self._new_key([pool] if asked["PoolID"].startswith(_ISOLATED) else [])
        allocated = await self._network.allocate(key, wanted, pool.family)
        return {"Address": (await self._with_lengths(key, allocated.addresses))[0]}

    async def _release_address(self, asked: Json) -> None:
        address = single(asked["Address"])
        for allocation in await self._network.allocations():
            if engine_of(allocation.key) == DOCKER and address in allocation.addresses:
                self._collector.give_up(allocation.key)
                await self._collector.collect([address])

    async def _create_endpoint(self, asked: Json) -> Json:
        interface = asked["Interface"]
        addresses = [single(a) for a in map(interface.get, ("Address", "AddressIPv6")) if a]
        parts = await self._holders(addresses)
        key = self._new_key({each for part in parts for each in subnets_of(part.network)})
        attachment = await self._network.merge(parts, key, addresses)
        namespace = f"{DOCKER}-{origin_of(key).container_id}"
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
        await self._containers.refresh()
        key, sandbox, attached = self._key_of(asked), asked["SandboxKey"], self._containers.attached
        addresses = await self._with_lengths(key, attached[text_of(key)].attachment.addresses)
        is_further = any(
            self._joined.get(other, item.attachment.netns_path) == sandbox
            for other, item in attached.items()
            if other != text_of(key) and engine_of(item.attachment.key)
        )
        self._joined = {k: v for k, v in self._joined.items() if k in self._containers.attached}
        self._joined[text_of(key)] = sandbox
        further = socket.if_nametoindex(parked_name(key)) if is_further else 0
        answer = routes.of_interface(addresses, further, is_isolated=bool(subnets_of(key.network)))
        return answer | {"InterfaceName": {"SrcName": parked_name(key), "DstPrefix": "eth"}}

    async def _publish(self, asked: Json) -> None:
        if ports := list(map(_port, _option(asked, "portmap") or ())):
            await self._containers.publish(text_of(self._key_of(asked)), ports)

    async def _revoke(self, asked: Json) -> None:
        with contextlib.suppress(Absent):
            await self._containers.publish(text_of(self._key_of(asked)), ())

    async def _with_lengths(self, key: AttachmentKey, addresses: Sequence[str]) -> list[str]:
        found = await self._network.subnets(key, addresses)
        return [f"{bare(a)}/{subnet.length}" for a, subnet in zip(addresses, found, strict=True)]

    def _new_key(self, isolated: Iterable[Prefix]) -> AttachmentKey:
        key = _key(*Origin(DOCKER, secrets.token_hex(14)).within(isolated))
        self._collector.protect(key)
        return key

    async def _holders(self, addresses: list[str]) -> list[AttachmentKey]:
        """The allocations from RequestAddress that have these addresses. Raises Absent."""
        attached = await self._network.attachments()
        holders = {
            address: each.key
            for each in await self._network.allocations()
            if engine_of(each.key) == DOCKER and text_of(each.key) not in attached
            for address in each.addresses
        }
        if missing := [each for each in addresses if each not in holders]:
            raise Absent(f"{' '.join(missing)} is not allocated: start the container again")
        return [holders[each] for each in addresses]

    def _key_of(self, asked: Json) -> AttachmentKey:
        for key, details in self._containers.details.items():
            if details.endpoint and details.endpoint == asked["EndpointID"]:
                return _key(*key.split("/")[:2])
        raise Absent(f"endpoint {asked['EndpointID']} is gone: start the container again")


async def _pools() -> list[tuple[str, Prefix]]:
    """The subnets of the networks of this driver, each with the network's name."""
    try:
        networks = await api.call("GET", "/networks")
    except ConnectionError:
        # This dockerd listens elsewhere.
        return []
    return [
        (each["Name"], subnets.read(pool["Subnet"]))
        for each in networks
        if each["Driver"] == DRIVER
        for pool in each["IPAM"]["Config"] or ()
        if pool.get("Subnet")
    ]


def _key(network: str, container_id: str) -> AttachmentKey:
    return AttachmentKey(network=network, container_id=container_id, interface="eth0")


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
